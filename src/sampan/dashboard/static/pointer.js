"use strict";
// Show the value of a small chart under the pointer. `data-values` has one text for each step.
const tip = Object.assign(document.createElement("div"), { className: "tip", hidden: true });
document.body.append(tip);

document.addEventListener("pointermove", ({ target, clientX, clientY }) => {
  const chart = target.closest("svg[data-values]");
  tip.hidden = !chart;
  if (!chart) return;
  const values = chart.dataset.values.split("|");
  const times = document.querySelector("[data-times]").dataset.times.split("|");
  const { left, width } = chart.getBoundingClientRect();
  const step = Math.max(0, Math.min(values.length - 1, Math.floor((clientX - left) / width * values.length)));
  tip.textContent = `${times[step]}: ${values[step] || "nothing ran"}`;
  tip.style.left = `${Math.max(0, Math.min(clientX + 12, innerWidth - tip.offsetWidth - 20))}px`;
  tip.style.top = `${clientY - 40}px`;
});

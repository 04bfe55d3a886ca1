"use strict";
// Conveniences only: copy buttons, and "select all" that shows its ticks. Without scripts one click
// marks a whole command, and the server reads "select all" by itself.
async function copyText(text) {
  try {
    await navigator.clipboard.writeText(text);
  } catch {
    // browsers give the clipboard to https and localhost only
    const field = document.createElement("textarea");
    field.value = text;
    document.body.append(field);
    field.select();
    document.execCommand("copy");
    field.remove();
  }
}

function addCopyButtons(root) {
  for (const command of root.querySelectorAll("code.command")) {
    const button = document.createElement("button");
    button.type = "button";
    button.className = "copy";
    button.textContent = "Copy";
    button.dataset.copy = command.textContent.trim();
    command.classList.add("copied");
    command.append(button);
  }

  for (const button of root.querySelectorAll("button[data-copy]")) {
    const face = button.firstChild;
    button.hidden = false;
    button.title = "Copy " + button.dataset.copy;
    button.addEventListener("click", async () => {
      await copyText(button.dataset.copy);
      button.focus();
      button.replaceChildren(face.nodeType === Node.TEXT_NODE ? "Copied" : "✓");
      setTimeout(() => button.replaceChildren(face), 2000);
    });
  }
}

addCopyButtons(document);

for (const all of document.querySelectorAll("input[name=all]")) {
  const boxes = [...all.form.querySelectorAll("input[name=tag]")];
  all.form.addEventListener("change", ({ target }) => {
    if (target === all) for (const box of boxes) box.checked = all.checked;
    else all.checked = boxes.every((box) => box.checked);
  });
}

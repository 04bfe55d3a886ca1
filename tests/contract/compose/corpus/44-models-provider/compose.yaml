services:
  app:
    image: a
    models: {llm: {endpoint_var: URL, model_var: MODEL}}
  short: {image: a, models: [llm, other]}
  cloud:
    provider: {type: awesomecloud, options: {type: mysql, foo: [a, b], n: 3}}
models:
  llm: {model: ai/smollm2, context_size: 1024, runtime_flags: ["--a", "--b"]}
  other: {model: ai/other, name: named}

// Prints the API's schemas as one JSON Schema, from which `npm run types` generates src/api/types.ts.

import { readFileSync } from "node:fs";

const text = readFileSync(new URL("../../../docs/openapi.json", import.meta.url), "utf8");
// For a reference with a description of its own, the generator would make a copy of the type.
const { components } = JSON.parse(text, (_, value) =>
    value?.$ref ? { $ref: value.$ref.replace("components/schemas", "$defs") } : value,
);
const anyOf = Object.keys(components.schemas).map((name) => ({ $ref: `#/$defs/${name}` }));
console.log(JSON.stringify({ title: "Schemas", anyOf, $defs: components.schemas }));

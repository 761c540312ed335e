import js from "@eslint/js";
import globals from "globals";
import ts from "typescript-eslint";

export default [
  js.configs.recommended,
  ...ts.configs.recommended,
  // The console's tests run in Node.js, and send functions into the browser.
  { languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];

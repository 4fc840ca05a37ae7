// Lets Node.js import the dashboard's modules. Use it as: node --import ./setup.mjs --test FILE

import {registerHooks} from "node:module";

const COUNTER = new URL("../../../counter/", import.meta.url);

// In a browser, the page's import map resolves names such as "dashboard/api.js".
registerHooks({
  resolve(specifier, context, resolveAsUsual) {
    if (!specifier.startsWith("dashboard/")) return resolveAsUsual(specifier, context);
    return {url: new URL(specifier, COUNTER).href, format: "module", shortCircuit: true};
  },
});

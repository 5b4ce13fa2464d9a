// Entry point of the web UI.

import { render } from "preact";
import { App } from "./app";
import { watchOtherTabs } from "./core/token";
import { hasUnsaved } from "./core/unsaved";

watchOtherTabs();
addEventListener("beforeunload", (event) => hasUnsaved() && event.preventDefault());

const root = document.getElementById("app");
if (root) render(<App />, root);

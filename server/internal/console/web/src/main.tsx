import { render } from "preact";
import { App } from "./App";
import { startLive } from "./api/live";
import { startSession } from "./api/session";
import { startRouter } from "./router";

const root = document.getElementById("app") as HTMLElement;

// The browser resolves a relative link anew after each navigation.
for (const link of document.querySelectorAll<HTMLLinkElement>("link[rel=icon]")) link.setAttribute("href", link.href);

if (isSecureContext) {
  startRouter();
  await startSession();
  startLive();
  render(<App />, root);
} else {
  root.textContent = "The console needs HTTPS, except on localhost: API keys would cross the network unencrypted.";
}

// Signing in and out.
import { computed, effect, signal } from "@preact/signals";
import { mayDiscard, navigate, unsaved } from "../router";
import { whoAmI } from "./calls";
import { Code, hasCode, lostToken, request, root, setToken, token } from "./http";
import type { Caller } from "./types";

/** Who is signed in. It outlasts an expired session, so that the page keeps its unsaved text. */
export const caller = signal<Caller | undefined>();
/** The token of the session that `caller` describes. */
const identified = signal<string | undefined>();
/** Set while the server that holds the session does not respond to the others. */
export const sessionLost = computed(() => token.value === lostToken.value);
export const signedIn = computed(() => token.value === identified.value && !sessionLost.value);
/** Why the last sign-in without a form failed. */
export const signInError = signal<unknown>();

const pendingKey = "muster-console-sign-in";
/** The server needs the root for the cookie and the redirect URI. */
const query = { root };
const retryMs = 2000;

export const signInMethods = () => request<{ provider: boolean }>("GET", "auth/methods");

export async function signIn(body: { key: string } | { link: string } | { code: string; verifier: string }) {
  setToken((await request<{ token: string }>("POST", "auth/sign-in", { body, query })).token);
}

export async function signOut() {
  if (!mayDiscard()) return;
  await request("POST", "auth/sign-out", { query }).catch((error) => {
    if (!hasCode(error, Code.Unauthenticated)) throw error;
  });
  setToken(null);
  unsaved.value = false;
  location.assign(root);
}

/** Leaves for the identity provider, which sends the browser back to callback below the root. */
export async function signInAtProvider() {
  const { url, ...secrets } = await request<{ url: string; state: string; verifier: string }>("POST", "auth/provider", { query });
  sessionStorage.setItem(pendingKey, JSON.stringify({ ...secrets, page: location.pathname + location.search }));
  location.assign(url);
}

async function returnFromProvider(response: URLSearchParams) {
  const pending = JSON.parse(sessionStorage.getItem(pendingKey) ?? "{}");
  sessionStorage.removeItem(pendingKey);
  navigate(pending.page ?? root, { replace: true });
  if (response.get("state") !== pending.state) throw new Error("This sign-in was not started in this tab. Try again.");
  const code = response.get("code");
  if (!code) throw new Error(`The identity provider refused: ${response.get("error_description") ?? response.get("error")}`);
  await signIn({ code, verifier: pending.verifier });
}

async function followLink(link: string) {
  navigate(location.pathname, { replace: true });
  // A link from somebody else must not replace a working session.
  if (token.value) await whoAmI().catch(() => {});
  if (!token.value) await signIn({ link });
}

/** Completes the sign-in that the page's URL carries, if any. */
async function signInFromUrl() {
  const link = new URLSearchParams(location.hash.slice(1)).get("link");
  try {
    if (location.pathname === `${root}callback`) await returnFromProvider(new URLSearchParams(location.search));
    else if (link) await followLink(link);
  } catch (error) {
    signInError.value = error;
  }
}

export async function startSession() {
  addEventListener("hashchange", signInFromUrl);
  await signInFromUrl();
  effect(() => {
    if (token.value) identify(token.value);
  });
  effect(() => {
    const lost = sessionLost.value && token.value;
    if (!lost) return;
    // One request at a time, since each may hang, and the sign-in needs a connection.
    let active = true;
    const retry = (): unknown => setTimeout(() => active && identify(lost).then(retry), retryMs);
    retry();
    return () => {
      active = false;
    };
  });
}

async function identify(sent: string) {
  try {
    const who = await whoAmI();
    if (sent !== token.peek()) return;
    if (caller.value && caller.value.name !== who.name) {
      // Nothing that was loaded for one person may be shown to the next.
      unsaved.value = false;
      location.reload();
      return;
    }
    caller.value = who;
    identified.value = sent;
    signInError.value = undefined;
  } catch (error) {
    // A late failure of an earlier session says nothing about this one.
    if (sent === (token.peek() ?? sent)) signInError.value = error;
  }
}

import { useAction, useQuery } from "../api/hooks";
import { root } from "../api/http";
import { caller, sessionLost, signIn, signInAtProvider, signInError, signInMethods } from "../api/session";
import { unsaved } from "../router";
import { Field, Form } from "../ui/Form";
import { Banner, Failure } from "../ui/Page";

export function SignIn() {
  const methods = useQuery([], signInMethods);
  const leaving = useAction();
  return (
    <main class="sign-in">
      <div class="brand">
        <img src={`${root}assets/icon.svg`} alt="" width={32} height={32} />
        <h1>Sign in to muster</h1>
      </div>
      {sessionLost.value ? (
        <Banner tone="warn">
          The server that holds your session does not respond. Sign in again to continue where you were, or wait for it.
        </Banner>
      ) : (
        caller.value && <Banner tone="warn">Your session has ended. Sign in again to continue where you were.</Banner>
      )}
      <Failure error={leaving.error ?? (sessionLost.value ? undefined : signInError.value)} />
      <div class="panel">
        {methods.data?.provider && (
          <div class="form">
            {/* Leaving for the provider would lose the text. All tabs share the new session. */}
            {unsaved.value ? (
              <a class="button" href={root} target="_blank" rel="noopener">
                Sign in with single sign-on in a new tab
              </a>
            ) : (
              <button type="button" disabled={leaving.busy} onClick={() => leaving.run(signInAtProvider)}>
                Sign in with single sign-on
              </button>
            )}
          </div>
        )}
        <Form reads submit="Sign in" onSubmit={({ key = "" }) => signIn({ key: key.trim() })}>
          <Field label="API key" name="key" type="password" required hint="The console does not store the key in this browser." />
        </Form>
      </div>
      <p class="muted">
        An admin creates keys with <code>muster api-key create</code>.
      </p>
    </main>
  );
}

import type { ComponentChildren } from "preact";
import { useId, useLayoutEffect, useRef } from "preact/hooks";
import { signedIn } from "../api/session";

interface Props {
  title: string;
  wide?: boolean;
  onClose: () => void;
  /** `close` returns the focus at once, so that its caller can move it on. */
  children: (close: () => void) => ComponentChildren;
}

/** A modal dialog, which is open for as long as it is rendered. Its first input gets the focus. */
export function Dialog({ title, wide, onClose, children }: Props) {
  const dialog = useRef<HTMLDialogElement>(null);
  const id = useId();
  const close = () => dialog.current?.close();
  useLayoutEffect(() => {
    dialog.current?.showModal();
    dialog.current?.querySelector("input")?.focus();
  }, []);
  // It would block the sign-in form.
  useLayoutEffect(() => {
    if (!signedIn.value) close();
  }, [signedIn.value]);
  return (
    <dialog
      ref={dialog}
      class={wide ? "panel wide" : "panel"}
      aria-labelledby={id}
      onClose={onClose}
      onPointerDown={(event) => event.target === dialog.current && close()}
    >
      <div class="panel-header">
        <h2 id={id}>{title}</h2>
        <button type="button" class="link" onClick={close}>
          Close
        </button>
      </div>
      {children(close)}
    </dialog>
  );
}

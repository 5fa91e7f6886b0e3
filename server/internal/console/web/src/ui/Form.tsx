import type { ComponentChildren, InputHTMLAttributes } from "preact";
import { useId } from "preact/hooks";
import { useAction } from "../api/hooks";
import { readOnly } from "../api/live";
import { Failure } from "./Page";

export type Values = Record<string, string | undefined>;

export const valuesOf = (form: HTMLFormElement) => Object.fromEntries(new FormData(form)) as Values;

interface FormProps {
  submit: string;
  onSubmit: (values: Values) => Promise<unknown>;
  onChange?: (values: Values) => void;
  /** Set if submitting works without a leader. */
  reads?: boolean;
  danger?: boolean;
  disabled?: boolean;
  children?: ComponentChildren;
}

/** A form whose controls keep their own values. It shows the error of a submission. */
export function Form({ submit, onSubmit, onChange, reads, danger, disabled, children }: FormProps) {
  const action = useAction();
  const blocked = reads ? "" : readOnly.value;
  return (
    <form
      class="form"
      onInput={(event) => onChange?.(valuesOf(event.currentTarget))}
      onSubmit={(event) => {
        event.preventDefault();
        const values = valuesOf(event.currentTarget);
        action.run(() => onSubmit(values));
      }}
    >
      <fieldset disabled={disabled}>{children}</fieldset>
      <Failure error={action.error} />
      <div>
        <button
          type="submit"
          class={danger ? "danger" : "primary"}
          disabled={disabled || action.busy || Boolean(blocked)}
          title={blocked}
        >
          {submit}
        </button>
      </div>
    </form>
  );
}

interface FieldProps
  extends Pick<InputHTMLAttributes, "required" | "placeholder" | "autocomplete" | "pattern" | "min" | "disabled"> {
  label: string;
  name: string;
  initial?: string;
  hint?: string;
  type?: "text" | "password" | "number" | "lines";
  /** Pairs of a value and its text, which make the field a selection. */
  options?: [string, string][];
}

export function Field({ label, initial, hint, type = "text", options, ...attributes }: FieldProps) {
  const id = useId();
  const common = { id, "aria-describedby": hint && `${id}-hint`, autocomplete: "off", spellcheck: false, ...attributes };
  return (
    <div class="field">
      <label for={id}>{label}</label>
      {options ? (
        <select id={id} name={attributes.name} aria-describedby={common["aria-describedby"]}>
          {options.map(([value, text]) => (
            <option key={value} value={value}>
              {text}
            </option>
          ))}
        </select>
      ) : type === "lines" ? (
        <textarea {...common} rows={2} defaultValue={initial} />
      ) : (
        <input {...common} type={type as "text"} defaultValue={initial} />
      )}
      {hint && <small id={`${id}-hint`}>{hint}</small>}
    </div>
  );
}

/** A button that changes something after a confirmation. */
export function ConfirmButton({ question, run, children }: { question: string; run: () => Promise<unknown>; children: string }) {
  const action = useAction();
  return (
    <>
      <button
        type="button"
        disabled={action.busy || Boolean(readOnly.value)}
        onClick={() => confirm(question) && action.run(run)}
      >
        {children}
      </button>
      <Failure error={action.error} />
    </>
  );
}

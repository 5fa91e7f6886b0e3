import { type ComponentChildren, createContext, type InputHTMLAttributes } from "preact";
import { useContext, useId, useLayoutEffect, useRef } from "preact/hooks";
import { useAction } from "../api/hooks";
import { ApiError, Code } from "../api/http";
import { readOnly } from "../api/live";
import type { TextProblem } from "../api/types";
import { capitalize } from "../format";
import { Failure } from "./Page";

export type Values = Record<string, string | undefined>;

export const valuesOf = (form: HTMLFormElement) => Object.fromEntries(new FormData(form)) as Values;

/** Returns an error that a form shows at the field with this name. */
export const fieldError = (field: string, message: string) => new ApiError({ message }, [{ field, message }]);

/** Returns the problems of an error. That something exists already is one of the field that names it. */
function problemsOf(error: unknown): TextProblem[] {
  if (!(error instanceof ApiError)) return [];
  return error.code === Code.AlreadyExists ? [{ field: error.metadata.field, message: error.message }] : error.problems;
}

/** The problems of the last submission, each with the name of its form field. */
const FieldProblems = createContext<TextProblem[]>([]);

interface FormProps {
  /** Absent for a form that the caller can only read. */
  submit?: string;
  onSubmit: (values: Values) => Promise<unknown>;
  onChange?: (values: Values) => void;
  /** Returns the form field for a field that the server has refused. By default they have the same name. */
  fieldOf?: (path: string) => string | undefined;
  /** A second button. It also works with fields that are incomplete. */
  secondary?: { label: string; run: (values: Values) => Promise<unknown> };
  /** Set if submitting works without a leader. */
  reads?: boolean;
  danger?: boolean;
  disabled?: boolean;
  children?: ComponentChildren;
}

/** A form whose controls keep their own values. It shows each problem of a submission at its field, or else below them. */
export function Form({ submit, onSubmit, onChange, fieldOf, secondary, reads, danger, disabled, children }: FormProps) {
  const action = useAction();
  const form = useRef<HTMLFormElement>(null);
  const blocked = reads ? "" : readOnly.value;
  const placed: TextProblem[] = [];
  const unplaced: TextProblem[] = [];
  for (const problem of problemsOf(action.error)) {
    const field = fieldOf?.(problem.field ?? "") ?? problem.field ?? "";
    if (form.current?.elements.namedItem(field)) placed.push({ ...problem, field });
    else unplaced.push(problem);
  }
  const rest = placed.length === 0 ? action.error : unplaced.length > 0 && new ApiError({}, unplaced);
  useLayoutEffect(() => {
    const controls = [...(form.current?.querySelectorAll<HTMLInputElement>("[name]") ?? [])];
    controls.find(({ name }) => placed.some(({ field }) => field === name))?.focus();
  }, [action.error]);
  const run = (handler: (values: Values) => Promise<unknown>) => {
    const values = form.current ? valuesOf(form.current) : {};
    action.run(() => handler(values));
  };
  return (
    <form
      ref={form}
      class="form"
      onInput={(event) => onChange?.(valuesOf(event.currentTarget))}
      onSubmit={(event) => {
        event.preventDefault();
        run(onSubmit);
      }}
    >
      <FieldProblems.Provider value={placed}>
        <fieldset disabled={disabled}>{children}</fieldset>
      </FieldProblems.Provider>
      <Failure error={rest} />
      <div class="inline">
        {submit && (
          <button
            type="submit"
            class={danger ? "danger" : "primary"}
            disabled={disabled || action.busy || Boolean(blocked)}
            title={blocked}
          >
            {submit}
          </button>
        )}
        {secondary && (
          <button type="button" disabled={disabled || action.busy} onClick={() => run(secondary.run)}>
            {secondary.label}
          </button>
        )}
      </div>
    </form>
  );
}

interface FieldProps
  extends Pick<InputHTMLAttributes, "required" | "placeholder" | "autocomplete" | "pattern" | "min" | "disabled"> {
  label: string;
  name: string;
  /** A checkbox is checked by any text. Its value is "on", or absent. */
  initial?: string;
  hint?: string;
  type?: "text" | "password" | "number" | "lines" | "checkbox";
  /** The height of a field of the type `lines`. */
  rows?: number;
  /** Pairs of a value and its text, which make the field a selection. */
  options?: [string, string][];
  /** The id of a datalist with suggestions. */
  list?: string;
  onInput?: (event: { currentTarget: { value: string } }) => void;
  /** Shown below the control. */
  children?: ComponentChildren;
}

export function Field({ label, initial, hint, type = "text", rows = 2, options, children, ...attributes }: FieldProps) {
  const id = useId();
  const problems = useContext(FieldProblems).filter(({ field }) => field === attributes.name);
  const invalid = problems.length > 0;
  const described = {
    id,
    "aria-invalid": invalid || undefined,
    "aria-describedby": [invalid && `${id}-error`, hint && `${id}-hint`].filter(Boolean).join(" ") || undefined,
  };
  const common = { ...described, autocomplete: "off", spellcheck: false, ...attributes };
  return (
    <div class={type === "checkbox" ? "field checkbox" : "field"}>
      <label for={id}>{label}</label>
      {options ? (
        <select {...described} name={attributes.name} required={attributes.required}>
          {options.map(([value, text]) => (
            <option key={value} value={value} selected={value === initial || undefined}>
              {text}
            </option>
          ))}
        </select>
      ) : type === "lines" ? (
        <textarea {...common} rows={rows} defaultValue={initial} />
      ) : type === "checkbox" ? (
        <input {...common} type="checkbox" defaultChecked={Boolean(initial)} />
      ) : (
        <input {...common} type={type as "text"} defaultValue={initial} />
      )}
      {invalid && (
        <div id={`${id}-error`} class="field-error">
          {problems.map(({ message = "", hint }) => (
            <div key={message}>
              {capitalize(message)} {hint && `(${hint})`}
            </div>
          ))}
        </div>
      )}
      {hint && <small id={`${id}-hint`}>{hint}</small>}
      {children}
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

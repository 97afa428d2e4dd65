// The labelled controls of a form. Group them in `<div class="fields">`.
import { useId } from "preact/hooks";
import { Sentence } from "./badges";
import { escapeInvisible } from "./format";

type FieldProps = {
  label: string;
  value: string;
  onChange: (value: string) => void;
  /** Makes it a menu. */
  options?: [value: string, text: string][];
  /** Values that are offered while the user types. */
  suggestions?: string[];
  /** Makes it a text area of this height. */
  rows?: number;
  type?: "date" | "datetime-local";
  placeholder?: string;
  required?: boolean;
  /** Shows dots in place of the value, which may be a secret. */
  isMasked?: boolean;
  /** Takes a whole row. */
  wide?: boolean;
  /** The server's validation error for the value. */
  problem?: string;
};

export function Field({
  label,
  value,
  onChange,
  options,
  suggestions,
  rows,
  type,
  placeholder,
  required,
  isMasked,
  wide,
  problem,
}: FieldProps) {
  const id = useId();
  const common = {
    id,
    value,
    required,
    "aria-invalid": !!problem,
    "aria-describedby": problem && `${id}-problem`,
    onInput: (event: Event) => onChange((event.target as HTMLInputElement).value),
  };
  const control = () => {
    if (isMasked) return <input {...common} value="••••••" readOnly />;
    if (rows) return <textarea {...common} rows={rows} placeholder={placeholder} spellcheck={false} />;
    if (type) return <input {...common} type={type} />;
    if (suggestions) return <input {...common} list={`${id}-list`} placeholder={placeholder} spellcheck={false} />;
    if (!options) return <input {...common} placeholder={placeholder} spellcheck={false} />;
    return (
      <select {...common}>
        {options.map(([key, text]) => (
          <option key={key} value={key}>
            {escapeInvisible(text)}
          </option>
        ))}
      </select>
    );
  };
  return (
    <div class={wide || rows ? "field whole" : "field"}>
      <label for={id}>{escapeInvisible(label)}</label>
      {control()}
      {suggestions && (
        <datalist id={`${id}-list`}>
          {suggestions.map((text) => (
            <option key={text} value={text} />
          ))}
        </datalist>
      )}
      {problem && (
        <small id={`${id}-problem`} class="finding">
          <Sentence text={problem} />
        </small>
      )}
    </div>
  );
}

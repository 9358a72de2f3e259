/** The frame that all fields share, and the reading of a form's fields. */
import { type ComponentChildren, createContext, type VNode } from 'preact';
import { useContext, useId } from 'preact/hooks';
import { messageOf } from '../requests.js';
import { visible } from '../values/format.js';

type Texts = Readonly<Record<string, string>>;
type Control = HTMLInputElement | HTMLTextAreaElement | HTMLSelectElement;

export interface FieldRules {
  /**
   * Decides on blanks around an entered text, which pasting often adds. They are trimmed by default. Use `ask`
   * for passwords and for names that clients choose, where they may be meant.
   */
  readonly blanks?: 'trim' | 'ask' | 'keep' | undefined;
  /** Throws if an entered text cannot be used. */
  readonly check?: ((text: string) => unknown) | undefined;
}

export interface FieldProps extends FieldRules {
  readonly label: string;
  readonly name: string;
  /** The key in the configuration, by which the manual and the node's errors know the field. */
  readonly configKey?: string | undefined;
  readonly hint?: ComponentChildren;
}

interface ControlAttributes {
  readonly id: string;
  readonly name: string;
  readonly 'aria-invalid': boolean;
  readonly 'aria-describedby': string;
}

/** The errors of the enclosing form, by the names of their fields. */
export const FieldErrors = createContext<Texts>({});

const RULES = new WeakMap<Element, FieldRules>();
const OUTER_BLANKS = 'it begins or ends with a blank. Remove that, or press the button again to keep it';

/** Renders a control with its label, its error and its hint. */
export function Labelled(
  props: FieldProps & {
    readonly class?: string;
    readonly children: (control: ControlAttributes) => ComponentChildren;
  },
): VNode {
  const { label, name, configKey, hint } = props;
  const id = useId();
  const error = useContext(FieldErrors)[name];
  const describedBy = `${id}-error ${id}-hint`;
  return (
    <div class={`field ${props.class ?? ''}`} ref={frame => void (frame && RULES.set(frame, props))}>
      <span>
        <label for={id}>{label}</label>
        {configKey && (
          <label for={id} class="name">
            {configKey}
          </label>
        )}
      </span>
      {props.children({ id, name, 'aria-invalid': error !== undefined, 'aria-describedby': describedBy })}
      {error && (
        <small id={`${id}-error`} class="bad text" role="alert">
          {visible(messageOf(error))}
        </small>
      )}
      {hint && (
        <small id={`${id}-hint`} class="muted">
          {hint}
        </small>
      )}
    </div>
  );
}

/** Returns the names of the fields that can show an error, in the order of the form. */
export function fieldNamesOf(form: HTMLFormElement): string[] {
  return controlsOf(form).map(({ name }) => name);
}

function controlsOf(form: HTMLFormElement): Control[] {
  return [...form.querySelectorAll<Control>('.field > [name]')];
}

/**
 * Applies the rules of each field whose text the operator has changed. `questioned` remembers the texts about
 * whose blanks the form has asked.
 */
export function readForm(
  form: HTMLFormElement,
  questioned: Map<string, string>,
): { readonly values: Texts; readonly errors: Texts } {
  const values = Object.fromEntries(new FormData(form)) as Record<string, string>;
  const errors: Record<string, string> = {};
  for (const control of controlsOf(form)) {
    const { name, value } = control;
    if (control instanceof HTMLSelectElement || value === control.defaultValue) continue;
    const { blanks = 'trim', check } = RULES.get(control.parentElement!) ?? {};
    const text = (values[name] = blanks === 'trim' ? value.trim() : value);
    if (blanks === 'ask' && text !== text.trim() && questioned.get(name) !== text) {
      questioned.set(name, text);
      errors[name] = OUTER_BLANKS;
    } else if (text === '' && control.required) errors[name] = 'it must not be empty';
    try {
      if (text !== '') check?.(text);
    } catch (error) {
      errors[name] = (error as Error).message;
    }
  }
  return { values, errors };
}

/** Unfolds all fields with an error, and moves to the first. */
export function revealErrors(form: HTMLFormElement, errors: Texts = {}): void {
  const marked = controlsOf(form).filter(({ name }) => name in errors);
  for (const control of marked) control.closest('details')?.setAttribute('open', '');
  marked[0]?.focus({ preventScroll: true });
  marked[0]?.scrollIntoView({ block: 'center' });
}

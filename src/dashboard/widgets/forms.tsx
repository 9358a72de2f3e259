import type { ComponentChildren, VNode } from 'preact';
import { useEffect, useId, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { messageOf } from '../requests.js';
import { visible } from '../values/format.js';
import { Name, Notice } from './layout.js';
import { announce } from './toast.js';

/** The values of a form's fields by name. A checkbox that is not checked is absent. */
export type Values = Readonly<Record<string, string>>;

interface FormProps {
  /** The label of the submit button. */
  readonly action: string;
  /** A sentence that it returns is announced as the confirmation. */
  readonly onSubmit: (values: Values) => unknown;
  /** Returns a warning if the values would replace something. The operator must then submit them a second time. */
  readonly warningFor?: ((values: Values) => Promise<ComponentChildren>) | undefined;
  /** The label of the submit button after a warning. */
  readonly warnedAction?: string;
  /** Adds the button Test. The result is shown until a value changes. */
  readonly onTest?: (values: Values) => Promise<ComponentChildren>;
  readonly isStacked?: boolean;
  readonly isDangerous?: boolean | undefined;
  readonly children?: ComponentChildren;
  /** Further buttons beside the submit button. */
  readonly buttons?: ComponentChildren;
}

/** Renders a form that waits for `onSubmit`, and shows the error that it throws. */
export function Form(props: FormProps): VNode {
  const [state, setState] = useState<{
    isBusy?: boolean;
    error?: string;
    warning?: ComponentChildren;
    tested?: ComponentChildren;
  }>({});
  const form = useRef<HTMLFormElement>(null);
  // The outcome appears at the end of a form, which a long dialog has to scroll to.
  useEffect(() => {
    if (state.error || state.warning || state.tested)
      form.current?.closest('dialog')?.scrollBy(0, form.current.scrollHeight);
  }, [state]);
  const onEdit = () => (state.warning || state.tested) && setState({});
  const submit = async (event: SubmitEvent) => {
    event.preventDefault();
    if (state.isBusy) return;
    const values = Object.fromEntries(new FormData(event.currentTarget as HTMLFormElement)) as Values;
    setState({ isBusy: true });
    try {
      if (event.submitter?.dataset.test) return setState({ tested: await props.onTest!(values) });
      const warning = !state.warning && (await props.warningFor?.(values));
      if (warning) return setState({ warning });
      const confirmation = await props.onSubmit(values);
      if (typeof confirmation === 'string') announce(confirmation);
      setState({});
    } catch (error) {
      setState({ error: messageOf(error) });
    }
  };
  return (
    <form
      ref={form}
      class={props.isStacked ? 'stacked' : 'inline'}
      onSubmit={submit}
      onInput={onEdit}
      // A plain button adds, moves or removes fields.
      onClickCapture={({ target }) => (target as HTMLButtonElement).type === 'button' && onEdit()}
      aria-busy={state.isBusy}
    >
      {props.children}
      {state.warning && <Notice tone="warn">{state.warning}</Notice>}
      {state.tested}
      <div class="row">
        {/* Enter presses the first button, and must not save what was only to be tried. */}
        {props.onTest && (
          <button type="submit" data-test="true">
            Test
          </button>
        )}
        <button type="submit" class={props.isDangerous || state.warning ? 'danger' : 'primary'}>
          {state.warning ? (props.warnedAction ?? 'Replace') : props.action}
        </button>
        {props.buttons}
      </div>
      {state.error && <Notice tone="bad">{visible(state.error)}</Notice>}
    </form>
  );
}

interface FieldProps {
  readonly label: string;
  readonly name: string;
  /** The initial value. */
  readonly value?: string | undefined;
}

interface InputProps extends FieldProps {
  readonly type?: 'password' | 'number';
  readonly placeholder?: string;
  readonly required?: boolean;
  readonly autocomplete?: 'new-password';
}

export function Input({ label, value, type, ...input }: InputProps): VNode {
  return (
    <label class={type === 'number' ? 'field' : 'field grow'}>
      <span>{label}</span>
      <input
        {...input}
        key={value}
        type={type as 'text'}
        defaultValue={value ?? ''}
        spellcheck={false}
        autocapitalize="off"
      />
    </label>
  );
}

interface SelectProps extends FieldProps {
  /** The values with their labels. A list keeps its order, which an object does not for keys that are numbers. */
  readonly options: Values | readonly (readonly [value: string, label: string])[];
  readonly onChange?: (value: string) => void;
  readonly onFocus?: () => void;
}

export function Select({ label, name, value, options, onChange, onFocus }: SelectProps): VNode {
  const id = useId();
  const select = useRef<HTMLSelectElement>(null);
  useLayoutEffect(() => {
    if (value !== undefined) select.current!.value = value;
  }, [value]);
  return (
    <div class="field">
      <label for={id}>{label}</label>
      <select
        id={id}
        name={name}
        ref={select}
        onChange={event => onChange?.(event.currentTarget.value)}
        onFocus={onFocus}
      >
        {(Array.isArray(options) ? options : Object.entries(options)).map(([option, text]) => (
          <option key={option} value={option}>
            {text}
          </option>
        ))}
      </select>
    </div>
  );
}

interface TextAreaProps extends FieldProps {
  readonly placeholder?: string;
  readonly required?: boolean;
  readonly rows: number;
}

export function TextArea({ label, value, ...area }: TextAreaProps): VNode {
  const id = useId();
  return (
    <div class="field whole">
      <label for={id}>{label}</label>
      <textarea {...area} id={id} key={value} defaultValue={value ?? ''} spellcheck={false} />
    </div>
  );
}

export function QosSelect({ value = '1' }: { readonly value?: string | undefined }): VNode {
  return <Select label="QoS" name="qos" value={value} options={{ 0: '0', 1: '1', 2: '2' }} />;
}

export function Checkbox({
  label,
  name,
  isChecked = false,
}: FieldProps & { readonly isChecked?: boolean }): VNode {
  return (
    <label class="check">
      <input type="checkbox" name={name} defaultChecked={isChecked} /> {label}
    </label>
  );
}

interface DialogProps extends Omit<FormProps, 'isStacked' | 'buttons'> {
  readonly title: ComponentChildren;
  /** The tenant that the action changes. A dialog that lets the operator choose it has a field instead. */
  readonly tenant?: string | undefined;
  /** The label of the button that opens the dialog, if it is not `action`. */
  readonly opener?: string;
  readonly isPrimary?: boolean;
  readonly isWide?: boolean;
}

/** Renders a button that opens a form in a dialog. The form is empty again each time. */
export function Dialog({ title, tenant, opener, isPrimary, isWide, children, ...form }: DialogProps): VNode {
  const [isOpen, setOpen] = useState(false);
  const dialog = useRef<HTMLDialogElement>(null);
  const titleId = useId();
  useEffect(() => dialog.current?.showModal(), [isOpen]);
  const close = () => dialog.current?.close();
  const submit = async (values: Values) => {
    const confirmation = await form.onSubmit(values);
    close();
    return confirmation;
  };
  const cancel = (
    <button type="button" onClick={close}>
      Cancel
    </button>
  );
  return (
    <>
      <button type="button" class={isPrimary ? 'primary' : undefined} onClick={() => setOpen(true)}>
        {opener ?? form.action}
      </button>
      {isOpen && (
        <dialog
          ref={dialog}
          class={isWide ? 'large' : undefined}
          onClose={() => setOpen(false)}
          aria-labelledby={titleId}
        >
          <header>
            <h2 id={titleId}>{title}</h2>
            {tenant !== undefined && (
              <p class="muted">
                Tenant <Name text={tenant} />
              </p>
            )}
          </header>
          <Form {...form} onSubmit={submit} buttons={cancel} isStacked>
            {children}
          </Form>
        </dialog>
      )}
    </>
  );
}

/** Renders links of which one is the current choice. */
export function Tabs(props: {
  readonly label: string;
  readonly options: Values;
  readonly current: string;
  readonly linkOf: (option: string) => string;
}): VNode {
  return (
    <nav class="tabs" aria-label={props.label}>
      {Object.entries(props.options).map(([option, text]) => (
        <a key={option} href={props.linkOf(option)} aria-current={option === props.current}>
          {text}
        </a>
      ))}
    </nav>
  );
}

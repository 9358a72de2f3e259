import type { ComponentChildren, VNode } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';
import { visible } from '../format.js';
import { messageOf } from '../requests.js';
import { Notice } from './layout.js';

/** The values of a form's fields by name. A checkbox that is not checked is absent. */
export type Values = Readonly<Record<string, string>>;

interface FormProps {
  /** The label of the submit button. */
  readonly action: string;
  readonly onSubmit: (values: Values) => unknown;
  readonly isStacked?: boolean;
  readonly isDangerous?: boolean;
  readonly children?: ComponentChildren;
  /** Further buttons beside the submit button. */
  readonly buttons?: ComponentChildren;
}

/** Renders a form that waits for `onSubmit`, and shows the error that it throws. */
export function Form({ action, onSubmit, isStacked, isDangerous, children, buttons }: FormProps): VNode {
  const [state, setState] = useState<{ isBusy?: boolean; error?: string }>({});
  const submit = async (event: Event) => {
    event.preventDefault();
    if (state.isBusy) return;
    const values = Object.fromEntries(new FormData(event.currentTarget as HTMLFormElement)) as Values;
    setState({ isBusy: true });
    try {
      await onSubmit(values);
      setState({});
    } catch (error) {
      setState({ error: messageOf(error) });
    }
  };
  return (
    <form class={isStacked ? 'stacked' : 'inline'} onSubmit={submit} aria-busy={state.isBusy}>
      {children}
      <div class="row">
        <button type="submit" class={isDangerous ? 'danger' : 'primary'}>
          {action}
        </button>
        {buttons}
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

/** `options` maps each value to its label. */
export function Select({ label, name, value, options }: FieldProps & { readonly options: Values }): VNode {
  const select = useRef<HTMLSelectElement>(null);
  useEffect(() => {
    if (value !== undefined) select.current!.value = value;
  }, [value]);
  return (
    <label class="field">
      <span>{label}</span>
      <select name={name} ref={select}>
        {Object.entries(options).map(([option, text]) => (
          <option key={option} value={option}>
            {text}
          </option>
        ))}
      </select>
    </label>
  );
}

export function TextArea({ label, value, ...area }: FieldProps & { readonly placeholder: string }): VNode {
  return (
    <label class="field grow">
      <span>{label}</span>
      <textarea {...area} key={value} defaultValue={value ?? ''} rows={5} spellcheck={false} required />
    </label>
  );
}

export function QosSelect({ value = '1' }: { readonly value?: string | undefined }): VNode {
  return <Select label="QoS" name="qos" value={value} options={{ 0: '0', 1: '1', 2: '2' }} />;
}

export function Checkbox({ label, name }: FieldProps): VNode {
  return (
    <label class="check">
      <input type="checkbox" name={name} /> {label}
    </label>
  );
}

interface ConfirmProps extends Pick<FormProps, 'action' | 'onSubmit' | 'children'> {
  readonly question: ComponentChildren;
}

/** Renders a button that opens a dialog with the consequences of an action, and acts when it is confirmed there. */
export function Confirm({ action, question, onSubmit, children }: ConfirmProps): VNode {
  const [isOpen, setOpen] = useState(false);
  const dialog = useRef<HTMLDialogElement>(null);
  useEffect(() => dialog.current?.showModal(), [isOpen]);
  const close = () => dialog.current?.close();
  const submit = async (values: Values) => {
    await onSubmit(values);
    close();
  };
  const cancel = (
    <button type="button" onClick={close}>
      Cancel
    </button>
  );
  return (
    <>
      <button type="button" onClick={() => setOpen(true)}>
        {action}
      </button>
      {isOpen && (
        <dialog ref={dialog} onClose={() => setOpen(false)} aria-label={action}>
          <h2>{question}</h2>
          <Form action={action} onSubmit={submit} buttons={cancel} isStacked isDangerous>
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

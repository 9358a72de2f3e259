import type { ComponentChildren, VNode } from 'preact';
import { useEffect, useId, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { NO_VERSION } from '../../../common/base/no-version.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import type { Consequence, Forecast } from '../../control/consequences.js';
import { BehindDialogs, useEditing } from '../editing.js';
import { ConflictError, ConsentError, messageOf, RequestError } from '../requests.js';
import { amountIn, shownAmount } from '../values/amounts.js';
import { rowsOf } from '../values/definitions.js';
import { FieldError, placeErrors } from '../values/field-errors.js';
import { visible } from '../values/format.js';
import { FieldErrors, type FieldProps, fieldNamesOf, Labelled, readForm, revealErrors } from './field.js';
import { Button, Name, Notice } from './layout.js';
import { announce } from './toast.js';

/** The values of a form's fields by name. A checkbox that is not checked is absent. */
export type Values = Readonly<Record<string, string>>;

interface FormProps {
  /** The label of the submit button. */
  readonly action: string;
  /**
   * A sentence that it returns is announced as the confirmation. A change of stored settings passes `ifMatch` and `accept`
   * to its call. The form then shows the consequences that the node names, and the next submission accepts them.
   */
  readonly onSubmit: (values: Values, ifMatch: string | undefined, accept: string) => unknown;
  /** Makes a dry run, so that its warnings are shown before the change too. */
  readonly preview?: (values: Values) => Promise<Forecast & { readonly details?: ComponentChildren }>;
  /** The version of the stored settings that the form shows. A form that adds settings has `NO_VERSION`. */
  readonly version?: string | undefined;
  /** The warning of a form that adds settings, if they exist already. */
  readonly existsText?: string;
  /** Returns a warning if the values would replace something. The operator must then submit them a second time. */
  readonly warningFor?: ((values: Values) => Promise<ComponentChildren>) | undefined;
  /** The label of the submit button after a warning. */
  readonly warnedAction?: string;
  /** Adds the button Test. The result is shown until a value changes. */
  readonly onTest?: (values: Values) => Promise<ComponentChildren>;
  /** The field at fault if the node finds the request invalid, and names no field. */
  readonly mainField?: string;
  /** True while the form cannot be submitted yet. */
  readonly isWaiting?: boolean;
  readonly isStacked?: boolean;
  readonly isDangerous?: boolean | undefined;
  readonly children?: ComponentChildren;
  /** Further buttons beside the submit button. */
  readonly buttons?: ComponentChildren;
}

interface FormState {
  readonly isBusy?: boolean;
  /** The errors of single fields, by their names. */
  readonly errors?: Values;
  readonly error?: string;
  readonly warning?: ComponentChildren;
  readonly tested?: ComponentChildren;
  /** The version of somebody else's change, of which the operator has been warned. */
  readonly otherVersion?: string | undefined;
  /** The consequences of which the operator has been warned. */
  readonly consequences?: readonly Consequence[] | undefined;
}

export function idsOf(consequences: readonly Consequence[] = []): string {
  return consequences.map(({ id }) => id).join();
}

export function Consequences({ consequences = [], warnings = [] }: Forecast): VNode | null {
  const texts = [...consequences.map(({ text }) => text), ...warnings];
  if (texts.length === 0) return null;
  return (
    <ul class="consequences">
      {texts.map(text => (
        <li key={text}>{visible(text)}</li>
      ))}
    </ul>
  );
}

async function previewed({ preview, warningFor }: FormProps, values: Values): Promise<FormState> {
  const {
    consequences = [],
    warnings = [],
    details = await warningFor?.(values),
  } = (await preview?.(values)) ?? {};
  const hasList = consequences.length + warnings.length > 0;
  return {
    consequences,
    warning: hasList ? [<Consequences key="list" {...{ consequences, warnings }} />, details] : details,
  };
}

function conflictText({ version, existsText }: FormProps, present: string): string {
  if (present === NO_VERSION) return 'Somebody else has deleted this meanwhile. Nothing was changed.';
  if (version === NO_VERSION && existsText !== undefined) return existsText;
  return 'Somebody else has changed these settings meanwhile. If you go on, their change is lost. Leave the form to see it.';
}

function stateAfter(error: unknown, names: readonly string[], values: Values, props: FormProps): FormState {
  const { mainField } = props;
  if (error instanceof ConflictError)
    return { warning: conflictText(props, error.version), otherVersion: error.version };
  if (error instanceof ConsentError)
    return { warning: <Consequences consequences={error.consequences} />, consequences: error.consequences };
  if (error instanceof FieldError && names.includes(error.field))
    return { errors: { [error.field]: error.message } };
  if (!(error instanceof RequestError) || error.status !== 400) return { error: messageOf(error) };
  const ids = rowsOf(values).map(([id]) => id);
  const { byField, rest } = placeErrors(error.message, names, ids);
  if (rest && mainField) return { errors: { [mainField]: rest, ...byField } };
  return { errors: byField, error: rest && messageOf(rest) };
}

function useForm(props: FormProps) {
  const [state, setState] = useState<FormState>({});
  /** The state that the last submission has left. Later edits change `state`, and must not move the focus. */
  const [outcome, setOutcome] = useState<FormState>({});
  const [questioned] = useState(() => new Map<string, string>());
  const form = useRef<HTMLFormElement>(null);
  /** The values of the last submission, as JSON. */
  const submitted = useRef('');
  useLayoutEffect(() => {
    // These appear at the end of a form, which a long dialog has to scroll to.
    if (outcome.error || outcome.warning || outcome.tested)
      form.current!.closest('dialog')?.scrollBy(0, form.current!.scrollHeight);
    revealErrors(form.current!, outcome.errors);
  }, [outcome]);
  const onEdit = ({ target }: Event) => {
    const { [(target as HTMLInputElement).name]: mended, ...errors } = state.errors ?? {};
    if (state.warning || state.tested || mended) setState({ errors });
  };
  const act = async (values: Values, isTest: boolean): Promise<FormState> => {
    if (isTest) return { tested: await props.onTest!(values) };
    // The operator may have typed further values while the warning was on its way.
    const isWarned = state.warning && submitted.current === JSON.stringify(values);
    submitted.current = JSON.stringify(values);
    const warned = isWarned ? state : await previewed(props, values);
    if (!isWarned && warned.warning) return warned;
    const confirmation = await props.onSubmit(
      values,
      state.otherVersion ?? props.version,
      idsOf(warned.consequences),
    );
    if (typeof confirmation === 'string') announce(confirmation);
    return {};
  };
  const submit = async (event: SubmitEvent) => {
    event.preventDefault();
    if (state.isBusy || props.isWaiting) return;
    const names = fieldNamesOf(form.current!);
    const { values, errors } = readForm(form.current!, questioned);
    const isTest = event.submitter?.dataset.test !== undefined;
    const accepted = { otherVersion: state.otherVersion, consequences: state.consequences };
    setState({ isBusy: true });
    const next =
      Object.keys(errors).length > 0
        ? { errors }
        : await act(values, isTest).catch(error => ({
            ...accepted,
            ...stateAfter(error, names, values, props),
          }));
    setState(next);
    setOutcome(next);
  };
  return { form, state, submit, onEdit, clear: () => state.isBusy || setState({}) };
}

/** Renders a form that waits for `onSubmit`. It shows an error at its field, or else beside the buttons. */
export function Form(props: FormProps): VNode {
  const { form, state, submit, onEdit, clear } = useForm(props);
  return (
    <form
      ref={form}
      class={props.isStacked ? 'stacked' : 'inline'}
      onSubmit={submit}
      onInput={onEdit}
      // A plain button adds, moves or removes fields.
      onClickCapture={({ target }) => (target as HTMLButtonElement).type === 'button' && clear()}
      aria-busy={state.isBusy}
    >
      <FieldErrors.Provider value={state.errors ?? {}}>{props.children}</FieldErrors.Provider>
      {state.error && <Notice tone="bad">{visible(state.error)}</Notice>}
      {state.warning && <Notice tone="warn">{state.warning}</Notice>}
      {state.tested}
      <div class="row">
        {/* Enter presses the first button, and must not save what was only to be tried. */}
        {props.onTest && (
          <button type="submit" data-test="true">
            Test
          </button>
        )}
        <button
          type="submit"
          aria-disabled={props.isWaiting}
          class={props.isDangerous || state.warning ? 'danger' : 'primary'}
        >
          {state.warning
            ? (props.warnedAction ??
              (props.isDangerous || state.consequences?.length ? `${props.action} anyway` : 'Replace'))
            : props.action}
        </button>
        {props.buttons}
      </div>
    </form>
  );
}

interface ValueProps extends FieldProps {
  /** The initial value. */
  readonly value?: string | undefined;
}

interface TextProps extends ValueProps {
  readonly placeholder?: string | undefined;
  readonly required?: boolean;
}

interface InputProps extends TextProps {
  /** There is no type for numbers, because browsers drop the letters of a unit from such a field. */
  readonly type?: 'password' | undefined;
  readonly autocomplete?: 'new-password' | 'off';
  readonly class?: string;
}

export function Input({ value, type, placeholder, required, autocomplete, ...field }: InputProps): VNode {
  return (
    <Labelled class="grow" blanks={type === 'password' ? 'ask' : 'trim'} {...field}>
      {control => (
        <input
          {...control}
          key={value}
          type={type as 'text'}
          defaultValue={value ?? ''}
          placeholder={placeholder}
          required={required}
          autocomplete={autocomplete}
          spellcheck={false}
          autocapitalize="off"
        />
      )}
    </Labelled>
  );
}

/** Renders a field for a number in the unit that its name states. `amountOf` reads it. */
export function Amount({
  value,
  min,
  ...input
}: Omit<TextProps, 'value'> & { readonly value?: number | undefined; readonly min?: number }): VNode {
  const text = value === undefined ? '' : shownAmount(input.name, value);
  return <Input {...input} class="" value={text} check={entered => amountIn(input.name, entered, { min })} />;
}

interface SelectProps extends ValueProps {
  /** The values with their labels. A list keeps its order, which an object does not for keys that are numbers. */
  readonly options: Values | readonly (readonly [value: string, label: string])[];
  readonly onChange?: (value: string) => void;
  readonly onFocus?: () => void;
}

export function Select({ value, options, onChange, onFocus, ...field }: SelectProps): VNode {
  const select = useRef<HTMLSelectElement>(null);
  useLayoutEffect(() => {
    if (value !== undefined) select.current!.value = value;
  }, [value]);
  return (
    <Labelled {...field}>
      {control => (
        <select
          {...control}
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
      )}
    </Labelled>
  );
}

export function TextArea({
  value,
  placeholder,
  required,
  rows,
  ...field
}: TextProps & { readonly rows: number }): VNode {
  return (
    <Labelled class="whole" blanks="keep" {...field}>
      {control => (
        <textarea
          {...control}
          key={value}
          defaultValue={value ?? ''}
          placeholder={placeholder}
          required={required}
          rows={rows}
          spellcheck={false}
        />
      )}
    </Labelled>
  );
}

export function QosSelect(): VNode {
  return <Select label="QoS" name="qos" value="1" options={{ 0: '0', 1: '1', 2: '2' }} />;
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
  readonly onToggle?: (isOpen: boolean) => void;
}

/** Renders a button that opens a form in a dialog. The form is empty again each time. The page behind it stands still meanwhile. */
export function Dialog({
  title,
  tenant,
  opener,
  isPrimary,
  isWide,
  onToggle,
  children,
  ...form
}: DialogProps): VNode {
  const [isOpen, setOpen] = useState(false);
  const dialog = useRef<HTMLDialogElement>(null);
  const titleId = useId();
  useEffect(() => dialog.current?.showModal(), [isOpen]);
  useLayoutEffect(() => onToggle?.(isOpen), [isOpen]);
  useEditing(isOpen);
  const close = () => dialog.current?.close();
  const submit: FormProps['onSubmit'] = async (...submission) => {
    const confirmation = await form.onSubmit(...submission);
    close();
    return confirmation;
  };
  const cancel = <Button onClick={close}>Cancel</Button>;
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
            {tenant === ALL_TENANTS && <p class="muted">All tenants</p>}
            {tenant !== undefined && tenant !== ALL_TENANTS && (
              <p class="muted">
                Tenant <Name text={tenant} />
              </p>
            )}
          </header>
          <BehindDialogs.Provider value={false}>
            <Form {...form} onSubmit={submit} buttons={cancel} isStacked>
              {children}
            </Form>
          </BehindDialogs.Provider>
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

/** The parts that the forms of bridges and of chains share. */

import type { ComponentChildren, VNode } from 'preact';
import { HIDDEN } from '../../../broker/config/redaction.js';
import type { Settings } from '../../../broker/records/definitions.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import type { ResultOf } from '../../api/calls.js';
import type { Field } from '../../ops/definitions/fields.js';
import { type Loaded, NEVER, useLoad } from '../loading.js';
import { administersCluster, DEFAULT_TENANT, useSession } from '../session.js';
import { CAPTIONS, GROUPS } from '../values/definition-labels.js';
import { fieldText, parseField } from '../values/definitions.js';
import { Input, Select, TextArea, type Values } from './forms.js';
import { Notice } from './layout.js';
import { TenantSelect } from './tenant-choice.js';

export type FieldsByKind = Readonly<Record<string, readonly Field[]>>;

/** Loads the definitions, unless the caller may not see them. */
export function useDefinitions(): Loaded<ResultOf<'GET /api/v1/definitions'>> {
  return useLoad('GET /api/v1/definitions', administersCluster(useSession().caller) ? {} : undefined);
}

/** Loads the fields of the forms, if definitions can be changed. */
export function useFields({
  data,
}: ReturnType<typeof useDefinitions>): ResultOf<'GET /api/v1/definitions/fields'> | undefined {
  return useLoad('GET /api/v1/definitions/fields', data?.isEnabled ? {} : undefined, NEVER).data;
}

export function FilesOnly(): VNode {
  return (
    <Notice tone="plain">
      Only configuration files can change these settings, because a node has{' '}
      <code>admin.definitions: false</code>.
    </Notice>
  );
}

const SWITCH: Values = { true: 'yes', false: 'no' };
const SECRET_KEPT = 'The stored secret is kept while the target stays the same.';

/** Renders the fields that `main` names, with its texts as examples, and folds the others away in groups. */
export function SettingsFields(props: {
  readonly fields: readonly Field[];
  readonly main: Values;
  readonly settings: Settings;
  readonly prefix?: string;
  readonly children?: ComponentChildren;
}): VNode {
  const { fields, main, settings, prefix = '' } = props;
  const input = (field: Field) => (
    <Setting
      key={field.key}
      field={field}
      name={prefix + field.key}
      value={fieldText(field, settings[field.key])}
      example={main[field.key]}
    />
  );
  const inputs = (keys: string[]) =>
    keys.flatMap(key => fields.filter(field => field.key === key).map(input));
  const others = fields.filter(({ key, type }) => !(key in main) && type !== 'items');
  const groups = Object.entries(GROUPS)
    .map(([title, captions]) => [title, inputs(Object.keys(captions).filter(key => !(key in main)))] as const)
    .filter(([, members]) => members.length > 0);
  const setCount = others.filter(({ key }) => key in settings).length;
  return (
    <>
      <div class="pairs" onBeforeInput={selectHiddenSecret}>
        {inputs(Object.keys(main))}
      </div>
      {props.children}
      {others.length > 0 && (
        // A browser cannot report an invalid field that is folded away.
        <details
          onBeforeInput={selectHiddenSecret}
          onInvalidCapture={event => event.currentTarget.setAttribute('open', '')}
        >
          <summary>TLS and further settings{setCount > 0 && ` (${setCount} set)`}</summary>
          <p class="muted">
            An empty field keeps its default. Sizes and times take units, such as 256 kB or 30 d.
          </p>
          {groups.map(([title, members]) => (
            <fieldset key={title} class="pairs">
              <legend>{title}</legend>
              {members}
            </fieldset>
          ))}
        </details>
      )}
    </>
  );
}

/** Makes an edit replace the whole text that stands for a stored secret, so that no rest of that text becomes the secret. */
function selectHiddenSecret({ target, inputType }: InputEvent): void {
  const control = target as HTMLInputElement;
  const { value, selectionStart, selectionEnd } = control;
  if (selectionStart === null || selectionEnd === null) return;
  let [start, end] = [selectionStart, selectionEnd];
  // A new line may begin beside a secret.
  const reach = inputType === 'insertLineBreak' ? 0 : 1;
  for (let at = value.indexOf(HIDDEN); at >= 0; at = value.indexOf(HIDDEN, at + 1))
    if (selectionStart < at + HIDDEN.length + reach && selectionEnd > at - reach)
      [start, end] = [Math.min(start, at), Math.max(end, at + HIDDEN.length)];
  if (start !== selectionStart || end !== selectionEnd) control.setSelectionRange(start, end);
}

function Setting(props: {
  readonly field: Field;
  readonly name: string;
  readonly value: string;
  readonly example: string | undefined;
}): VNode {
  const { field, name, value, example } = props;
  const { key, type, isSecret } = field;
  if (name === 'tenant')
    return (
      <TenantSelect
        value={value || DEFAULT_TENANT}
        allowsAll={field.choices?.includes(ALL_TENANTS) === true}
      />
    );
  const { label, hint } = CAPTIONS[key]!;
  const common = {
    label,
    name,
    value,
    configKey: example === undefined ? key : undefined,
    hint: isSecret && value !== '' ? SECRET_KEPT : hint,
  };
  if (field.choices !== undefined) return <Select {...common} options={optionsOf(field, value)} />;
  const text = {
    ...common,
    placeholder: example || placeholderOf(field),
    required: field.isRequired,
    check: (entered: string) => parseField(field, entered),
  };
  if (type === 'mapping' || /Pem$|^query$|^statement$/.test(key))
    return <TextArea {...text} blanks="trim" rows={2} />;
  if (isSecret) return <Input {...text} type="password" autocomplete="new-password" />;
  return <Input {...text} class={key === 'url' ? 'whole' : ''} autocomplete="off" />;
}

function optionsOf(field: Field, value: string): [value: string, label: string][] {
  const { empty = 'not set', choices = SWITCH } = CAPTIONS[field.key]!;
  const wordsOf = (choice: string) => choices[choice] ?? choice;
  const initial = field.default === undefined ? empty : wordsOf(field.default);
  const others = new Set([...field.choices!.filter(one => wordsOf(one) !== initial), value].filter(Boolean));
  return [['', `${initial} (default)`], ...[...others].map((one): [string, string] => [one, wordsOf(one)])];
}

function placeholderOf(field: Field): string | undefined {
  const { key, type, default: initial } = field;
  if (key.endsWith('Pem')) return '-----BEGIN …';
  if (type === 'mapping') return 'Name: value';
  return (
    CAPTIONS[key]!.empty ?? (initial && fieldText(field, type === 'integer' ? Number(initial) : initial))
  );
}

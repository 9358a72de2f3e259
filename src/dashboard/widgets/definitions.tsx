/** The parts that the forms of bridges and of chains share. */
import type { ComponentChildren, VNode } from 'preact';
import { useId } from 'preact/hooks';
import type { ResultOf } from '../../api/calls.js';
import type { Field } from '../../ops/definitions/fields.js';
import type { Settings } from '../../records/definitions.js';
import { type Loaded, NEVER, useLoad } from '../loading.js';
import { administersCluster, useSession } from '../session.js';
import { textOf } from '../values/definitions.js';
import { Select, type Values } from './forms.js';
import { Notice } from './layout.js';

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

const LABELS: Values = {
  url: 'URL',
  username: 'User name',
  password: 'Password',
  version: 'MQTT version',
  table: 'Table',
  tenant: 'Tenant',
  format: 'Format',
  headers: 'Headers',
  body: 'Body',
  query: 'Query',
  hash: 'Hash',
  salt: 'Salt',
  saslMechanism: 'SASL mechanism',
  secret: 'Shared secret',
  jwksUrl: 'Or the URL of a key set',
  publicKeyPem: 'Or a public key',
  issuer: 'Issuer',
  audience: 'Audience',
};

/** Renders the fields that `main` names, with its texts as examples, and folds the others away under their keys. */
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
      value={textOf(settings[field.key])}
      example={main[field.key]}
    />
  );
  const others = fields.filter(({ key, type }) => !(key in main) && type !== 'items');
  const setCount = others.filter(({ key }) => key in settings).length;
  return (
    <>
      <div class="pairs">
        {Object.keys(main).flatMap(key => fields.filter(field => field.key === key).map(input))}
      </div>
      {props.children}
      {others.length > 0 && (
        // A browser cannot report an invalid field that is folded away.
        <details onInvalidCapture={event => event.currentTarget.setAttribute('open', '')}>
          <summary>TLS and further settings{setCount > 0 && ` (${setCount} set)`}</summary>
          <div class="pairs">{others.map(input)}</div>
        </details>
      )}
    </>
  );
}

function Setting(props: {
  readonly field: Field;
  readonly name: string;
  readonly value: string;
  readonly example: string | undefined;
}): VNode {
  const { field, name, value, example } = props;
  const { key, type, choices, min, max } = field;
  const id = useId();
  const label = example === undefined ? key : (LABELS[key] ?? key);
  const hint = example === undefined && field.meaning && <small class="muted">{field.meaning}</small>;
  if (choices !== undefined) {
    const initial = ['', field.default === undefined ? 'not set' : `${field.default} (default)`] as const;
    const others = [...new Set([...choices.filter(one => one !== field.default), value])].filter(Boolean);
    return (
      <div class="field">
        <Select
          label={label}
          name={name}
          value={value}
          options={[initial, ...others.map(one => [one, one] as const)]}
        />
        {hint}
      </div>
    );
  }
  const isLong = type === 'mapping' || /Pem$|^query$|^statement$/.test(key);
  const placeholder =
    example ||
    field.default ||
    (key.endsWith('Pem') ? '-----BEGIN …' : type === 'mapping' ? 'Name: value' : '');
  const common = {
    id,
    name,
    placeholder,
    defaultValue: value,
    required: field.isRequired,
    spellcheck: false,
  };
  const inputType = field.isSecret ? 'password' : type === 'integer' ? 'number' : 'text';
  return (
    <div class={isLong || key === 'url' ? 'field whole' : 'field'}>
      <label for={id}>{label}</label>
      {isLong ? (
        <textarea {...common} rows={2} />
      ) : (
        <input
          {...common}
          type={inputType as 'text'}
          min={min}
          max={max}
          autocapitalize="off"
          autocomplete={field.isSecret ? 'new-password' : 'off'}
        />
      )}
      {hint}
      {field.isSecret && value !== '' && (
        <small class="muted">The stored secret is kept while the target stays the same.</small>
      )}
    </div>
  );
}

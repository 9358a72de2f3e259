import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import type { ChainName } from '../../../broker/config/stored-chains.js';
import type { Chain, Settings } from '../../../broker/records/definitions.js';
import type { ChainDefinition } from '../../ops/definitions/report.js';
import { effectText, rightsEffectText } from '../../ops/definitions/words.js';
import { failureText } from '../../ops/servers/words.js';
import { call } from '../requests.js';
import { rowsOf, settingsOf } from '../values/definitions.js';
import { visible } from '../values/format.js';
import { type FieldsByKind, SettingsFields } from '../widgets/definitions.js';
import { Checkbox, Dialog, Input, type Values } from '../widgets/forms.js';
import { Notice, Notices, SmallButton } from '../widgets/layout.js';

export const CHAIN_PATH = '/api/v1/definitions/chains/:name';
/** The kind of link that uses the records of the page Users. */
const STORED_KINDS = { login: 'users', rights: 'rules' } as const;

interface LinkKind {
  readonly title: string;
  readonly about?: string;
  readonly main?: Values;
}

const LINK_KINDS: Readonly<Record<string, LinkKind>> = {
  users: { title: 'Stored users', about: 'The names and passwords of the page Users.' },
  rules: { title: 'Stored rules', about: 'The access rules of the page Users.' },
  certificate: {
    title: 'Client certificate',
    about: 'The common name of a verified certificate is the user.',
  },
  jwt: {
    title: 'JSON Web Token',
    about: 'The client sends a signed token.',
    main: { secret: '', jwksUrl: 'https://id.example.com/keys', publicKeyPem: '', issuer: '', audience: '' },
  },
  http: {
    title: 'HTTP server',
    main: { url: 'https://example.com/mqtt/auth', body: '', headers: 'Authorization: Bearer …' },
  },
  postgres: {
    title: 'PostgreSQL',
    main: {
      url: 'postgres://db.example.com:5432/iot',
      username: '',
      password: '',
      query: '',
      hash: '',
      salt: '',
    },
  },
  passwordFile: { title: 'Password file' },
  aclFile: { title: 'ACL file' },
  plugin: { title: 'Plugin' },
};

export function linkKindOf(kind: unknown): LinkKind {
  return LINK_KINDS[String(kind)] ?? { title: String(kind) };
}

const bodyOf = (...names: string[]) => ({
  body: Object.fromEntries(names.map(name => [name, `\${${name}}`])),
});

/** A new link begins with the request that EMQX would make. */
const PRESETS: Readonly<Record<ChainName, Readonly<Record<string, Settings>>>> = {
  login: {
    http: bodyOf('username', 'password'),
    postgres: {
      query: `SELECT username, password_hash, salt, is_superuser FROM mqtt_user WHERE username = \${username}`,
    },
  },
  rights: {
    http: bodyOf('username', 'topic', 'action'),
    postgres: {
      query: `SELECT permission, action, topic, qos, retain FROM mqtt_acl WHERE username = \${username} ORDER BY id`,
    },
  },
};

const ACTIONS = { connect: 'Connecting', publish: 'Publishing', subscribe: 'Subscribing' };

/** The broker counts the links from 0, and the form from 1. */
function withPositions(reason: string): string {
  return reason.replace(/auth\.(?:login|rights)\[(\d+)\]/g, (_, index) => `source ${Number(index) + 1}`);
}

/** Returns the sentences about the failing servers and the warnings of a chain or of its test. */
export function problemsOf({
  failures = [],
  warnings = [],
}: Pick<ChainDefinition, 'failures'> & { readonly warnings?: readonly string[] | undefined }): string[] {
  return [...failures.map(failureText), ...warnings].map(text => visible(withPositions(text)));
}

interface ChainProps {
  readonly chain: ChainDefinition;
  readonly fields: FieldsByKind;
}

export function ChainDialog({ chain, fields }: ChainProps): VNode {
  const { name } = chain;
  const chainOf = (values: Values) => ({
    links: rowsOf(values).map(([id, row]) => {
      const stored = chain.links[id];
      return settingsOf(fields[row.kind!]!, row, stored?.kind === row.kind ? stored : { kind: row.kind });
    }),
    anonymous: values.anonymous !== undefined,
  });
  const put = (
    values: Values,
    conditions: { ifMatch?: string | undefined; accept?: string; dryRun?: true },
  ) => call(`PUT ${CHAIN_PATH}`, { name, body: chainOf(values), ...conditions });
  const save = async (values: Values, ifMatch: string | undefined, accept: string) =>
    (await put(values, { ifMatch, accept })).warnings?.join(' ') || 'The chain is in force.';
  const preview = async (values: Values) => {
    const { consequences, warnings } = await put(values, { dryRun: true });
    return { consequences, warnings: warnings?.map(withPositions) };
  };
  return (
    <Dialog
      opener={chain.isStored ? 'Change' : 'Set up'}
      action="Save"
      warnedAction="Save anyway"
      title={`Sources of ${name === 'login' ? 'authentication' : 'permissions'}`}
      onSubmit={save}
      version={chain.version}
      onTest={values => testChain(name, chainOf(values), values)}
      preview={preview}
      isPrimary={!chain.isStored}
      isWide
    >
      <Links chain={chain} fields={fields} />
      {name === 'login' && (
        <Checkbox
          label="Also admit clients without a user name"
          name="anonymous"
          isChecked={chain.anonymous}
        />
      )}
      <TestClient />
    </Dialog>
  );
}

async function testChain(name: ChainName, chain: Chain, values: Values): Promise<VNode> {
  const client = Object.fromEntries(
    ['username', 'password', 'clientId', 'topic'].map(key => [key, values[key] || undefined]),
  );
  const result = await call(`POST ${CHAIN_PATH}/test`, { name, body: { ...chain, client } });
  return (
    <>
      {result.verdicts.map(({ action, isAllowed, reason }) => (
        <Notice key={action} tone={isAllowed ? 'good' : 'bad'}>
          <strong>
            {ACTIONS[action]} is {isAllowed ? 'allowed' : 'refused'}:
          </strong>{' '}
          {visible(withPositions(reason))}.
        </Notice>
      ))}
      <Notices tone="bad" texts={problemsOf(result)} />
      <p class="muted">{name === 'login' ? effectText(result) : rightsEffectText(result.subscriptions)}</p>
    </>
  );
}

function TestClient(): VNode {
  return (
    <fieldset class="group" aria-label="Client to test">
      <strong>Try a client before you save</strong>
      <div class="inline">
        <Input label="User name" name="username" />
        <Input label="Password" name="password" type="password" autocomplete="new-password" />
        <Input label="Client id" name="clientId" placeholder="test" />
        <Input label="Topic" name="topic" placeholder="optional" />
      </div>
    </fieldset>
  );
}

/** The id of a stored link is its index, and a new link has a higher one. */
function Links({ chain, fields }: ChainProps): VNode {
  const initial: readonly Settings[] =
    chain.links.length > 0 ? chain.links : [{ kind: STORED_KINDS[chain.name] }];
  const [links, setLinks] = useState(initial.map((settings, id) => ({ id, settings })));
  const add = (kind: string) => {
    const id = Math.max(initial.length, ...links.map(link => link.id)) + 1;
    setLinks([...links, { id, settings: { kind, ...PRESETS[chain.name][kind] } }]);
  };
  const button = (label: string, onClick: () => void) => (
    <SmallButton key={label} onClick={onClick}>
      {label}
    </SmallButton>
  );
  return (
    <>
      {links.map(({ id, settings }, at) => {
        const kind = String(settings.kind);
        const { title, about, main = {} } = linkKindOf(kind);
        return (
          <fieldset key={id} class="group" aria-label={title}>
            <input type="hidden" name={`${id}.kind`} value={kind} />
            <div class="row">
              <strong>
                {at + 1}. {title}
              </strong>
              <span class="muted grow">{about}</span>
              {at > 0 &&
                button('Move up', () => setLinks(links.toSpliced(at - 1, 2, links[at]!, links[at - 1]!)))}
              {button('Remove', () => setLinks(links.toSpliced(at, 1)))}
            </div>
            <SettingsFields fields={fields[kind]!} main={main} settings={settings} prefix={`${id}.`} />
          </fieldset>
        );
      })}
      <div class="row">
        <span class="muted">Add a source:</span>
        {Object.keys(fields)
          .filter(kind => fields[kind]!.length > 0 || !links.some(({ settings }) => settings.kind === kind))
          .map(kind => button(linkKindOf(kind).title, () => add(kind)))}
      </div>
    </>
  );
}

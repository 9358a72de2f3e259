import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import { sinkKindOf } from '../../../broker/config/bridge-urls.js';
import type { Settings } from '../../../broker/records/definitions.js';
import { NO_VERSION } from '../../../common/base/no-version.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import type { BridgeDefinition } from '../../ops/definitions/report.js';
import { call, messageOf } from '../requests.js';
import { useSession } from '../session.js';
import { rowsOf, settingsOf, textOf } from '../values/definitions.js';
import { FieldError } from '../values/field-errors.js';
import { plural, visible } from '../values/format.js';
import { type FieldsByKind, SettingsFields } from '../widgets/definitions.js';
import { SettingChange } from '../widgets/deletion.js';
import { Dialog, Input, Select, type Values } from '../widgets/forms.js';
import { Button, Name, Notice, SmallButton } from '../widgets/layout.js';

const PATH = '/api/v1/definitions/bridges/:name';
const KINDS: Values = { mqtt: 'MQTT broker', postgres: 'PostgreSQL', kafka: 'Kafka', http: 'HTTP server' };
const LOGIN = { username: '', password: '' };
const MAIN_FIELDS: Readonly<Record<string, Values>> = {
  mqtt: { url: 'mqtt://broker.example.com:1883', ...LOGIN, version: '', tenant: '' },
  postgres: { url: 'postgres://db.example.com:5432/iot', ...LOGIN, table: '', tenant: '' },
  kafka: { url: 'kafka://kafka.example.com:9092/telemetry', ...LOGIN, saslMechanism: '', tenant: '' },
  http: { url: 'https://example.com/ingest', headers: 'Authorization: Bearer …', format: '', tenant: '' },
};

interface BridgeProps {
  readonly fields: FieldsByKind;
  readonly bridge?: BridgeDefinition | undefined;
}

const kindOf = (settings: Settings | undefined) => sinkKindOf(textOf(settings?.url)) ?? 'mqtt';
const topicsOf = (settings: Settings | undefined) => (settings?.topics ?? [{}]) as readonly Settings[];

/** Renders the button that changes a bridge, or without `bridge` the one that adds a bridge. */
export function BridgeDialog({ fields, bridge }: BridgeProps): VNode {
  const stored = bridge?.settings;
  const requestOf = (values: Values) => {
    const kind = values.kind ?? kindOf(stored);
    if (!stored && kindOf(values) !== kind)
      throw new FieldError('url', `it must be a URL such as ${MAIN_FIELDS[kind]!.url}`);
    const topics = rowsOf(values).map(([id, row]) => {
      const entries = Object.entries<unknown>({ ...topicsOf(stored)[id], ...row, qos: Number(row.qos) });
      return Object.fromEntries(entries.filter(([key, value]) => value !== '' || key === 'filter'));
    });
    const scope = values.tenant === ALL_TENANTS && { allTenants: true };
    const settings = { ...settingsOf(fields[kind]!, values, stored), ...scope, topics };
    return { name: bridge?.name ?? values.name!, body: { settings } };
  };
  const save = async (values: Values, ifMatch: string | undefined) => {
    const { name, warnings = [] } = await call(`PUT ${PATH}`, { ...requestOf(values), ifMatch });
    return [`The bridge ${name} is saved.`, ...warnings].join(' ');
  };
  const test = async (values: Values) =>
    (await call(`POST ${PATH}/test`, requestOf(values))).results.map(
      ({ node, url, isOk, response, remedy = '' }) => (
        <Notice key={node + url} tone={isOk ? 'good' : 'bad'}>
          {visible(`${messageOf(response)} ${remedy}`)}
          <div class="muted">
            From <Name text={node} /> to <Name text={url} />
          </div>
        </Notice>
      ),
    );
  return (
    <Dialog
      opener={bridge ? 'Change' : 'Add bridge'}
      action="Save"
      title={bridge ? `Change the bridge ${bridge.name}` : 'New bridge or sink'}
      onSubmit={save}
      onTest={test}
      version={bridge?.version ?? NO_VERSION}
      existsText="This bridge exists. The new settings replace its own, and its backlog goes to the new target."
      isPrimary={!bridge}
      isWide
    >
      <BridgeFields fields={fields} bridge={bridge} />
    </Dialog>
  );
}

function BridgeFields({ fields, bridge }: BridgeProps): VNode {
  const { tenant } = useSession();
  const stored = bridge?.settings;
  const [kind, setKind] = useState<string>(kindOf(stored));
  const shown = fields[kind]!.filter(
    ({ key }) => key !== 'paused' && key !== 'allTenants' && !(stored && key === 'tenant'),
  ).map(field => (field.key === 'tenant' && kind !== 'mqtt' ? { ...field, choices: [ALL_TENANTS] } : field));
  return (
    <>
      <div class="pairs">
        {!bridge && <Input label="Name" name="name" placeholder="a word in lower case" required />}
        {!stored && <Select label="Target" name="kind" options={KINDS} onChange={setKind} />}
      </div>
      <SettingsFields fields={shown} main={MAIN_FIELDS[kind]!} settings={stored ?? { tenant }}>
        <Topics stored={topicsOf(stored)} isSink={kind !== 'mqtt'} />
      </SettingsFields>
    </>
  );
}

/** The node checks a filter together with its prefixes, and so cannot say which of them is at fault. */
function checkWildcards(filter: string): void {
  if (/#.|[^/][+#]|\+[^/]/.test(filter))
    throw new Error('a wildcard must be a whole level, and # can only be the last level');
}

function Topics({
  stored,
  isSink,
}: {
  readonly stored: readonly Settings[];
  readonly isSink: boolean;
}): VNode {
  const [ids, setIds] = useState([...stored.keys()]);
  const row = (id: number) => {
    const field = (key: string, initial = '') => ({
      name: `${id}.${key}`,
      value: textOf(stored[id]?.[key] ?? initial),
    });
    return (
      <div key={id} class="inline">
        <Input
          label="Topic filter"
          {...field('filter')}
          placeholder="sensors/#"
          check={checkWildcards}
          required={stored[id]?.filter !== ''}
        />
        {!isSink && (
          <Select
            label="Direction"
            {...field('direction', 'out')}
            options={{ out: 'out', in: 'in', both: 'both' }}
          />
        )}
        <Select label="QoS" {...field('qos', '1')} options={{ 0: '0', 1: '1', 2: '2' }} />
        {!isSink && <Input label="Prefix here" {...field('localPrefix')} />}
        {!isSink && <Input label="Prefix there" {...field('remotePrefix')} />}
        {ids.length > 1 && <Button onClick={() => setIds(ids.filter(other => other !== id))}>Remove</Button>}
      </div>
    );
  };
  return (
    <fieldset class="group" aria-label="Topics">
      {ids.map(row)}
      <div>
        <SmallButton onClick={() => setIds([...ids, Math.max(stored.length, ...ids) + 1])}>
          Add topic
        </SmallButton>
      </div>
    </fieldset>
  );
}

export function BridgeActions(props: BridgeProps & { readonly bridge: BridgeDefinition }): VNode {
  const { name, settings } = props.bridge;
  const paused = !settings?.paused && !props.bridge.isPausedByRestore;
  const verb = paused ? 'Pause' : 'Resume';
  const pause = async () => {
    const { warnings = [] } = await call(`POST ${PATH}/pause`, { name, body: { paused } });
    return [`The bridge ${name} is ${paused ? 'paused' : 'resumed'}.`, ...warnings].join(' ');
  };
  return (
    <footer class="row">
      <BridgeDialog {...props} />
      {settings && (
        <Dialog action={verb} title={`${verb} the bridge ${name}?`} onSubmit={pause}>
          <p>
            {paused
              ? 'The bridge leaves its target, and collects outgoing messages until its queue is full. Messages at QoS 0 may be dropped, as in an outage.'
              : 'The bridge connects, and sends its backlog.'}
          </p>
        </Dialog>
      )}
      <SettingChange
        action="Delete"
        title={`Delete the bridge ${name}?`}
        version={props.bridge.version}
        route={`DELETE ${PATH}`}
        input={{ name }}
        onDone={({ dropped }) => `The bridge ${name} was deleted with ${plural(dropped, 'message')}.`}
      />
    </footer>
  );
}

import type { VNode } from 'preact';
import { useRef, useState } from 'preact/hooks';
import { SECTIONS, SETTINGS, type Section } from '../../../broker/tenants/settings.js';
import { RESOURCES } from '../../../broker/tenants/tenants.js';
import { unitOf } from '../../../common/base/units.js';
import { awaitDeletion, type InputOf, type ResultOf } from '../../api/calls.js';
import type { Forecast } from '../../control/consequences.js';
import { useLoad } from '../loading.js';
import { goTo, useUnsavedEdits } from '../location.js';
import { call } from '../requests.js';
import { type PageProps, useOneTenant, useSession } from '../session.js';
import { count, plural, size } from '../values/format.js';
import { LABELS, parseSetting, settingText } from '../values/settings.js';
import { SettingChange } from '../widgets/deletion.js';
import { Labelled } from '../widgets/field.js';
import { Form, type Values } from '../widgets/forms.js';
import { Await, Badge, Button, Card, Heading, Link, Name } from '../widgets/layout.js';

export type Tenant = ResultOf<'GET /api/v1/tenants/:name'>;
type Changes = InputOf<'PUT /api/v1/tenants/:name'>['body'];

const TONES = { active: 'good', suspended: 'warn', deleting: 'bad' } as const;
const HEADINGS: Readonly<Record<Section, readonly [title: string, about: string]>> = {
  quotas: ['Usage and quotas', 'A quota applies to all clients together. An empty field means no quota.'],
  limits: [
    'Limits of each client',
    "An empty field means the node's limit. Packets and topics cannot exceed it.",
  ],
  features: ['Features', 'Clients that depend on a feature are disconnected when it is switched off.'],
};
const CHOICES: Values = { '': 'as the node', true: 'on', false: 'off' };

export function TenantState({ state }: Pick<Tenant, 'state'>): VNode {
  return <Badge tone={TONES[state]}>{state}</Badge>;
}

/** A key that is bound to a tenant may read it, but change nothing about it. */
export function useMayManage(): boolean {
  const { caller, mayChange } = useSession();
  return mayChange && caller.tenant === undefined;
}

interface TenantProps {
  readonly row: Tenant;
  /** Changes the tenant. */
  readonly change: (changes: Changes, ifMatch?: string, accept?: string) => Promise<Forecast>;
}

/** The texts that the operator has entered and not saved yet, by the paths of their settings. */
interface EditProps {
  readonly edits: Values;
  readonly setEdits: (change: (old: Values) => Values) => void;
}

export function TenantPage({ params }: PageProps): VNode {
  const chosen = useOneTenant();
  const { name = chosen } = params;
  return <OneTenant key={name} name={name} />;
}

function OneTenant({ name }: { readonly name: string }): VNode {
  const [edits, setEdits] = useState<Values>({});
  const hasEdits = Object.keys(edits).length > 0;
  useUnsavedEdits(hasEdits);
  const loaded = useLoad('GET /api/v1/tenants/:name', { name });
  // The form stays while it has edits, even if somebody deletes the tenant.
  const lastRow = useRef(loaded.data);
  const row = (lastRow.current = loaded.data ?? (hasEdits ? lastRow.current : undefined));
  const change = (body: Changes, ifMatch?: string, accept?: string) =>
    call('PUT /api/v1/tenants/:name', { name, body, ifMatch, accept });
  const title = (
    <>
      <Name text={name} />{' '}
      {row &&
        (loaded.error?.status === 404 ? (
          <Badge tone="bad">deleted</Badge>
        ) : (
          <TenantState state={row.state} />
        ))}
    </>
  );
  const about = (
    <>
      {row && `${plural(row.refusals, 'refusal')} by quotas · `}
      <Link to="tenants">All tenants</Link>
    </>
  );
  return (
    <>
      <Heading title={title} about={about}>
        {useMayManage() && row && <Actions row={row} change={change} setEdits={setEdits} />}
      </Heading>
      <Await loaded={{ ...loaded, data: row }}>
        {shown => <SettingsForm row={shown} change={change} edits={edits} setEdits={setEdits} />}
      </Await>
    </>
  );
}

function Actions({
  row: { name, state, version },
  change,
  setEdits,
}: TenantProps & Pick<EditProps, 'setEdits'>): VNode {
  const route = 'DELETE /api/v1/tenants/:name';
  return (
    <>
      {state === 'active' && (
        <SettingChange
          action="Suspend"
          title="Suspend this tenant?"
          tenant={name}
          route="PUT /api/v1/tenants/:name"
          input={{ name, body: { suspended: true } }}
          onDone={() => `The tenant ${name} is suspended.`}
        >
          <p>Its clients are disconnected and refused on all nodes. Its data stays.</p>
        </SettingChange>
      )}
      {state === 'suspended' && (
        <Form
          action="Resume"
          onSubmit={() => change({ suspended: false }).then(() => `The tenant ${name} is active again.`)}
        />
      )}
      <SettingChange
        action="Delete"
        title="Delete this tenant with all its data?"
        tenant={name}
        version={version}
        route={route}
        input={{ name }}
        onDone={async (first, onProgress) => {
          await awaitDeletion(
            first,
            () => call(route, { name }),
            text => onProgress(`The deletion ${text}…`),
          );
          setEdits(() => ({}));
          goTo('tenants');
          return `The tenant ${name} was deleted.`;
        }}
      >
        <p>This cannot be undone.</p>
      </SettingChange>
    </>
  );
}

/** Only the edited fields are sent, so the form neither hides nor undoes what somebody else changes meanwhile. */
function SettingsForm({ row, change, edits, setEdits }: TenantProps & EditProps): VNode {
  const mayManage = useMayManage();
  /** The tenant as the operator saw it when they first edited each setting. */
  const [seen] = useState(() => new Map<string, Tenant>());
  const edit = (path: string, text: string) => {
    if (!(path in edits)) seen.set(path, row);
    setEdits(old => ({ ...old, [path]: text }));
  };
  const edited = Object.keys(edits).length;
  const save = async (_: Values, otherVersion: string | undefined, accept: string) => {
    const changes: Record<string, object> = {};
    for (const [path, text] of Object.entries(edits)) {
      const [section, key] = path.split('.') as [Section, string];
      changes[section] = { ...changes[section], [key]: parseSetting(section, key, text) };
    }
    if (edited === 0) return 'No setting was edited.';
    const version = otherVersion ?? (await versionToReplace(row, Object.keys(edits), seen));
    const { warnings = [] } = await change(changes, version, accept);
    setEdits(() => ({}));
    return [`Saved ${plural(edited, 'setting')} of the tenant ${row.name}.`, ...warnings].join(' ');
  };
  const cards = SECTIONS.map(section => (
    <Card key={section} title={HEADINGS[section][0]}>
      <p class="muted">{HEADINGS[section][1]}</p>
      <fieldset class="settings" disabled={!mayManage}>
        {Object.entries(LABELS[section]).map(([key, label]) => (
          <Setting
            key={key}
            row={row}
            section={section}
            name={key}
            label={label}
            edit={edits[`${section}.${key}`]}
            onEdit={text => edit(`${section}.${key}`, text)}
          />
        ))}
      </fieldset>
    </Card>
  ));
  if (!mayManage) return <div class="stack">{cards}</div>;
  const discard = edited > 0 && (
    <Button onClick={() => setEdits(() => ({}))}>Discard {plural(edited, 'edit')}</Button>
  );
  return (
    <div class="long-form">
      <Form action="Save" onSubmit={save} buttons={discard} isStacked>
        {cards}
      </Form>
    </div>
  );
}

/** Returns the present version, unless somebody has changed an edited setting. The outdated one then causes a conflict. */
async function versionToReplace(
  row: Tenant,
  paths: readonly string[],
  seen: ReadonlyMap<string, Tenant>,
): Promise<string> {
  const latest = await call('GET /api/v1/tenants/:name', { name: row.name }).catch(() => row);
  const changed = paths.find(path => {
    const [section, key] = path.split('.') as [Section, string];
    return String(seen.get(path)![section][key]) !== String(latest[section][key]);
  });
  return (changed === undefined ? latest : seen.get(changed)!).version;
}

interface SettingProps {
  readonly row: Tenant;
  readonly section: Section;
  readonly name: string;
  readonly label: string;
  /** The text that the operator has entered, and not saved yet. */
  readonly edit: string | undefined;
  readonly onEdit: (text: string) => void;
}

function Setting({ row, section, name, label, edit, onEdit }: SettingProps): VNode {
  const id = `${section}.${name}`;
  const domain = SETTINGS[section][name]!;
  const unit = unitOf(name);
  const field = {
    title: id,
    class: edit === undefined ? undefined : 'edited',
    value: edit ?? settingText(name, row[section][name]),
    onInput: (event: Event) => onEdit((event.currentTarget as HTMLInputElement).value),
  };
  const resource = section === 'quotas' ? RESOURCES.find(one => name === `${one}Max`) : undefined;
  const used = resource && row.usage[resource];
  const quota = row.quotas[name];
  const example = {
    count: '',
    bytes: ' (kB, MB, GiB…)',
    seconds: ' (s, min, h, d)',
    milliseconds: ' (ms, s, min)',
  }[unit];
  return (
    <Labelled label={label} name={id} check={text => edit === undefined || parseSetting(section, name, text)}>
      {control => (
        <>
          {'choices' in domain ? (
            <select {...control} {...field}>
              {['', ...domain.choices.map(String)].map(choice => (
                <option key={choice} value={choice}>
                  {CHOICES[choice] ?? choice}
                </option>
              ))}
            </select>
          ) : (
            <input
              {...control}
              {...field}
              placeholder={`${resource ? 'no quota' : CHOICES['']}${example}`}
              autocomplete="off"
            />
          )}
          {used !== undefined && (
            <div class="load">
              {unit === 'bytes' ? size(used) : count(used)} used
              {quota !== undefined && (
                <meter
                  value={quota === 0 ? 1 : used / quota}
                  low={0.75}
                  high={0.9}
                  optimum={0}
                  aria-label="Part used"
                />
              )}
            </div>
          )}
        </>
      )}
    </Labelled>
  );
}

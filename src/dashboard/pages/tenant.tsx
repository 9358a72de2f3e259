import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import type { InputOf, ResultOf } from '../../api/calls.js';
import { countItems } from '../../api/calls.js';
import { unitOf } from '../../base/units.js';
import { SECTIONS, SETTINGS, type Section } from '../../tenants/settings.js';
import { RESOURCES } from '../../tenants/tenants.js';
import { useLoad } from '../loading.js';
import { goTo } from '../location.js';
import { call, read } from '../requests.js';
import { type PageProps, useOneTenant, useSession } from '../session.js';
import { count, plural, size } from '../values/format.js';
import { LABELS, parseSetting, settingText } from '../values/settings.js';
import { Deletion } from '../widgets/deletion.js';
import { Labelled } from '../widgets/field.js';
import { Dialog, Form, type Values } from '../widgets/forms.js';
import { Await, Badge, Card, Heading, Link, Name } from '../widgets/layout.js';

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
  /** Changes the tenant, and loads it again. */
  readonly change: (changes: Changes) => Promise<void>;
}

export function TenantPage({ params }: PageProps): VNode {
  const chosen = useOneTenant();
  const { name = chosen } = params;
  const loaded = useLoad('GET /api/v1/tenants/:name', { name });
  const row = loaded.data;
  const change = (body: Changes) => call('PUT /api/v1/tenants/:name', { name, body }).then(loaded.reload);
  const title = (
    <>
      <Name text={name} /> {row && <TenantState state={row.state} />}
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
        {useMayManage() && row && <Actions row={row} change={change} />}
      </Heading>
      <Await loaded={loaded}>{shown => <SettingsForm key={name} row={shown} change={change} />}</Await>
    </>
  );
}

function Actions({ row: { name, state, usage }, change }: TenantProps): VNode {
  const suspend = (suspended: boolean) =>
    change({ suspended }).then(() => `The tenant ${name} is ${suspended ? 'suspended' : 'active again'}.`);
  const countUsers = async (signal: AbortSignal) => ({
    users: await countItems(page => read('GET /api/v1/users', { ...page, tenant: name }, signal)),
  });
  const remove = async () => {
    const { deleted } = await call('DELETE /api/v1/tenants/:name', { name });
    goTo('tenants');
    return deleted ? `The tenant ${name} was deleted.` : `The deletion of ${name} goes on.`;
  };
  return (
    <>
      {state === 'active' && (
        <Dialog
          action="Suspend"
          title="Suspend this tenant?"
          tenant={name}
          onSubmit={() => suspend(true)}
          isDangerous
        >
          <p>Its clients are disconnected and refused on all nodes. Its data stays.</p>
        </Dialog>
      )}
      {state === 'suspended' && <Form action="Resume" onSubmit={() => suspend(false)} />}
      <Deletion
        action="Delete"
        title="Delete this tenant with all its data?"
        tenant={name}
        target={name}
        count={countUsers}
        onSubmit={remove}
      >
        {({ users }) => (
          <p>
            It loses {plural(usage.persistentSessions, 'stored session')},{' '}
            {plural(usage.retainedMessages, 'retained message')}, {plural(users, 'user')}, and its rules, bans
            and API keys. This cannot be undone.
          </p>
        )}
      </Deletion>
    </>
  );
}

/** Only the edited fields are sent, so the form neither hides nor undoes what somebody else changes meanwhile. */
function SettingsForm({ row, change }: TenantProps): VNode {
  const mayManage = useMayManage();
  const [edits, setEdits] = useState<Values>({});
  const edited = Object.keys(edits).length;
  const save = async () => {
    const changes: Record<string, object> = {};
    for (const [path, text] of Object.entries(edits)) {
      const [section, key] = path.split('.') as [Section, string];
      changes[section] = { ...changes[section], [key]: parseSetting(section, key, text) };
    }
    if (edited === 0) return 'No setting was edited.';
    await change(changes);
    setEdits({});
    return `Saved ${plural(edited, 'setting')} of the tenant ${row.name}.`;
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
            onEdit={text => setEdits(old => ({ ...old, [`${section}.${key}`]: text }))}
          />
        ))}
      </fieldset>
    </Card>
  ));
  if (!mayManage) return <div class="stack">{cards}</div>;
  const discard = edited > 0 && (
    <button type="button" onClick={() => setEdits({})}>
      Discard {plural(edited, 'edit')}
    </button>
  );
  return (
    <div class="long-form">
      <Form action="Save" onSubmit={save} buttons={discard} isStacked>
        {cards}
      </Form>
    </div>
  );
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

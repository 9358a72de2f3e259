/** The rules that say how often devices must publish, and the dialogs that change them. */

import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import { NO_VERSION } from '../../../common/base/no-version.js';
import { amountText } from '../../../common/base/units.js';
import type { Device } from '../../../common/clients/devices.js';
import type { ResultOf } from '../../api/calls.js';
import { useLoad } from '../loading.js';
import { call } from '../requests.js';
import { useOneTenant, useSession } from '../session.js';
import { amountOf } from '../values/amounts.js';
import { Amount, Dialog, Input, Select, type Values } from '../widgets/forms.js';
import { Card, Empty, Link, Name } from '../widgets/layout.js';
import { LoadedTable, useTenantColumn } from '../widgets/table.js';
import { TenantSelect } from '../widgets/tenant-choice.js';

type Rule = ResultOf<'GET /api/v1/overdue-rules'>['items'][number];
type Draft = Pick<Rule, 'tenant' | 'prefix' | 'periodSeconds' | 'exempt'>;

const KINDS = { period: 'must publish within a period', exempt: 'are never overdue' };

export function OverdueRules(): VNode {
  const { tenant, mayChange } = useSession();
  const loaded = useLoad('GET /api/v1/overdue-rules', { tenant });
  const draft = { tenant: useOneTenant(), prefix: '', exempt: false };
  const actions = (rule: Rule) =>
    rule.source === 'file' ? (
      <span class="muted">in the configuration file</span>
    ) : (
      mayChange && <RuleActions rule={rule} />
    );
  const devices = ({ prefix }: Rule) => (
    <Link to="clients" params={{ view: 'overdue', prefix }}>
      {prefix === '' ? 'All devices' : <Name text={prefix} />}
    </Link>
  );
  const columns = [
    { title: 'Client id begins with', cell: devices },
    useTenantColumn(),
    {
      title: 'Overdue after',
      cell: ({ periodSeconds }: Rule) => (periodSeconds ? amountText(periodSeconds, 'seconds') : 'never'),
    },
    { title: '', cell: actions },
  ];
  const empty = (
    <Empty title="There are no rules">
      Without a rule, a device's period is estimated, and nobody is notified when it is overdue.
    </Empty>
  );
  return (
    <Card title="Rules" aside={mayChange && <NewRule opener="Add rule" draft={draft} />}>
      <LoadedTable
        loaded={loaded}
        keyOf={one => `${one.tenant}\0${one.prefix}`}
        columns={columns}
        empty={empty}
      />
    </Card>
  );
}

/** Renders the button that turns a device's estimated period into a rule, unless there is no estimate. */
export function RuleFromEstimate({ device }: { readonly device: Device }): VNode | null {
  const { tenant, clientId, folded, expected } = device;
  const prefix = folded?.prefix ?? clientId;
  if (!useSession().mayChange || expected?.source !== 'estimate') return null;
  const draft = { tenant, prefix, periodSeconds: expected.periodSeconds, exempt: false };
  return <NewRule opener="Make a rule" draft={draft} />;
}

async function save(values: Values, ifMatch: string | undefined): Promise<string> {
  const { tenant, prefix = '', kind } = values;
  const body =
    kind === 'exempt'
      ? { prefix, exempt: true }
      : { prefix, periodSeconds: amountOf(values, 'periodSeconds') };
  await call('PUT /api/v1/overdue-rules', { tenant, body, ifMatch });
  return `The rule for ${prefix === '' ? 'all devices' : prefix} was saved.`;
}

function NewRule(props: { readonly opener: string; readonly draft: Draft }): VNode {
  const { opener, draft } = props;
  return (
    <Dialog
      opener={opener}
      action="Save"
      title="New rule"
      version={NO_VERSION}
      existsText="There is already a rule for exactly these client ids."
      onSubmit={save}
    >
      <TenantSelect value={draft.tenant} />
      <Input
        label="Client id begins with"
        name="prefix"
        blanks="ask"
        value={draft.prefix}
        placeholder="all devices"
        hint="A shorter prefix covers more devices. If several rules match, the longest prefix wins."
      />
      <PeriodFields draft={draft} />
    </Dialog>
  );
}

function PeriodFields({ draft }: { readonly draft: Draft }): VNode {
  const { periodSeconds, exempt } = draft;
  const [kind, setKind] = useState(exempt ? 'exempt' : 'period');
  return (
    <>
      <Select label="These devices" name="kind" value={kind} options={KINDS} onChange={setKind} />
      {kind === 'period' && (
        <Amount
          label="Overdue after"
          name="periodSeconds"
          value={periodSeconds}
          placeholder="15 min"
          hint="The longest time without a PUBLISH. Allow for a missed report or two."
          required
        />
      )}
    </>
  );
}

function RuleActions({ rule }: { readonly rule: Rule }): VNode {
  const { tenant, prefix } = rule;
  const devices = prefix === '' ? 'all devices' : <Name text={prefix} />;
  const remove = async (_: Values, ifMatch: string | undefined) => {
    await call('DELETE /api/v1/overdue-rules', { tenant, prefix, ifMatch });
    return 'The rule was deleted.';
  };
  return (
    <>
      <Dialog
        opener="Change"
        action="Save"
        title={<>Rule for {devices}</>}
        tenant={tenant}
        version={rule.version}
        onSubmit={(values, ifMatch) => save({ ...values, tenant, prefix }, ifMatch)}
      >
        <PeriodFields draft={rule} />
      </Dialog>{' '}
      <Dialog
        action="Delete"
        title={<>Delete the rule for {devices}?</>}
        tenant={tenant}
        version={rule.version}
        onSubmit={remove}
        isDangerous
      >
        <p>
          A rule with a shorter prefix then applies. If there is none, the period is estimated, and nobody is
          notified.
        </p>
      </Dialog>
    </>
  );
}

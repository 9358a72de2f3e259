import type { ComponentChildren, VNode } from 'preact';
import { useRef } from 'preact/hooks';
import type { ItemOf } from '../../api/calls.js';
import { ruleLine, typoWarning } from '../../auth/chain/rule-lines.js';
import { rulePathOf } from '../../ops/access/rule-paths.js';
import { ALL_TENANTS } from '../../plugin/login-name.js';
import { usePages } from '../loading.js';
import { call, readList } from '../requests.js';
import { useOneTenant, useSession } from '../session.js';
import { FieldError } from '../values/field-errors.js';
import { plural, visible } from '../values/format.js';
import { parseRules } from '../values/rules.js';
import { Dialog, Input, Select, TextArea, type Values } from '../widgets/forms.js';
import { Badge, Card, Empty, Name } from '../widgets/layout.js';
import { PagedTable, useTenantColumn } from '../widgets/table.js';
import { TenantSelect } from '../widgets/tenant-choice.js';

type RuleList = ItemOf<'GET /api/v1/access-rules'>;
type Subject = Pick<RuleList, 'tenant' | 'kind' | 'name'>;

const PER_PAGE = 20;
const SUBJECTS: Readonly<Record<RuleList['kind'], string>> = {
  user: 'User',
  client: 'Client id',
  all: 'All clients',
};
const EXAMPLE =
  'deny all home/secret/#\nallow subscribe home/#\nallow publish qos=0,1 retain=false home/+/state';

function subjectOf({ tenant = '', kind, name = '' }: Values): Subject {
  // A name together with "all clients" is a mistake that would give one user's permissions to every client.
  if ((kind === 'all') !== (name === ''))
    throw new FieldError('name', 'give a name for a user or a client id, and none for all clients');
  return { tenant, kind: kind as RuleList['kind'], name };
}

function put(subject: Subject, text = '', { force = false, dryRun = false }) {
  const [path, input] = rulePathOf(subject);
  return call(`PUT ${path}`, { ...input, dryRun, body: { rules: parseRules(text), force } });
}

async function remove(subject: Subject): Promise<string> {
  const [path, input] = rulePathOf(subject);
  await call(`DELETE ${path}`, input);
  return 'The rules were deleted.';
}

async function typosIn({ rules = '' }: Values): Promise<VNode[] | undefined> {
  const warnings = parseRules(rules).flatMap(rule => typoWarning(rule) ?? []);
  return warnings.length === 0 ? undefined : warnings.map((text, at) => <p key={at}>{visible(text)}</p>);
}

async function warningFor(values: Values): Promise<ComponentChildren> {
  const { tenant, kind, name } = subjectOf(values);
  const { items } = await readList('GET /api/v1/access-rules', { tenant: tenant || undefined });
  const present = items.find(list => list.tenant === tenant && list.kind === kind && list.name === name);
  const typos = await typosIn(values);
  return present ? (
    <>
      {typos}The new rules replace these: {rulesCell(present)}
    </>
  ) : (
    typos
  );
}

function rulesCell({ rules }: RuleList): VNode {
  return (
    <div>
      {rules.map((rule, at) => (
        <div key={at}>
          <Name text={ruleLine(rule)} /> {typoWarning(rule) && <Badge tone="warn">looks mistyped</Badge>}
        </div>
      ))}
    </div>
  );
}

function subjectCell({ kind, name }: Subject): VNode {
  return (
    <span>
      {SUBJECTS[kind]} <Name text={name} />
    </span>
  );
}

function RulesField({ list }: { readonly list?: RuleList }): VNode {
  return (
    <TextArea
      label="Rules, one in each line; the first that matches decides"
      name="rules"
      value={list?.rules.map(ruleLine).join('\n')}
      placeholder={EXAMPLE}
      rows={5}
      required
    />
  );
}

/** Returns the functions that save a list, and that add a forecast of lock-outs to a dialog's warning. */
function useSaving(onChanged: () => void) {
  /** True once the operator has been warned of a lock-out. */
  const force = useRef(false);
  const set = async (subject: Subject, { rules }: Values) => {
    const { warnings = [] } = await put(subject, rules, { force: force.current }).finally(onChanged);
    const scope = subject.tenant === ALL_TENANTS ? 'for all tenants' : `in the tenant ${subject.tenant}`;
    return [`The rules are stored ${scope}.`, ...warnings].join(' ');
  };
  const withLockOut = async (subject: Subject, { rules }: Values, warning: ComponentChildren) => {
    const { lockOut } = await put(subject, rules, { dryRun: true });
    force.current = lockOut !== undefined;
    return lockOut === undefined ? (
      warning
    ) : (
      <>
        <p>{visible(lockOut)}</p>
        {warning}
      </>
    );
  };
  return { set, withLockOut };
}

export function Rules({ nameContains }: { readonly nameContains: string | undefined }): VNode {
  const { tenant, mayChange } = useSession();
  const firstTenant = useOneTenant();
  const paged = usePages('GET /api/v1/access-rules', { tenant, nameContains }, PER_PAGE);
  const { set, withLockOut } = useSaving(paged.reload);
  const actions = (list: RuleList) => (
    <>
      <Dialog
        action="Change"
        title="Change these rules"
        mainField="rules"
        tenant={list.tenant || undefined}
        onSubmit={values => set(list, values)}
        warningFor={async values => withLockOut(list, values, await typosIn(values))}
        warnedAction="Save anyway"
      >
        {subjectCell(list)} {list.tenant === ALL_TENANTS && <Badge tone="warn">in all tenants</Badge>}
        <RulesField list={list} />
      </Dialog>{' '}
      <Dialog
        action="Delete"
        title={`Delete ${plural(list.rules.length, 'rule')}?`}
        tenant={list.tenant || undefined}
        onSubmit={() => remove(list).finally(paged.reload)}
        isDangerous
      >
        {subjectCell(list)} {list.tenant === ALL_TENANTS && <Badge tone="warn">in all tenants</Badge>}
        {rulesCell(list)}
        <p>Connected clients are checked against the remaining rules.</p>
      </Dialog>
    </>
  );
  const addition = mayChange && (
    <Dialog
      action="Add rules"
      title="New rules"
      mainField="rules"
      onSubmit={values => set(subjectOf(values), values)}
      warningFor={async values => withLockOut(subjectOf(values), values, await warningFor(values))}
      warnedAction="Save anyway"
      isPrimary
    >
      <TenantSelect value={firstTenant} allowsAll />
      <Select label="For" name="kind" options={SUBJECTS} />
      <Input label="Name" name="name" blanks="ask" />
      <RulesField />
    </Dialog>
  );
  return (
    <Card title="Access rules" aside={addition}>
      <PagedTable<RuleList>
        paged={paged}
        keyOf={list => `${list.tenant}/${list.kind}/${list.name}`}
        columns={[
          { title: 'For', cell: subjectCell },
          useTenantColumn(),
          { title: 'Rules', cell: rulesCell },
          mayChange && { title: '', cell: actions },
        ]}
        empty={
          <Empty title={nameContains ? 'No rules match' : 'There are no stored rules'}>
            The rules of a client id come first, then those of its user, then those for all clients.
          </Empty>
        }
      />
    </Card>
  );
}

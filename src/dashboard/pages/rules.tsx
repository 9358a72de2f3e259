import type { ComponentChildren, VNode } from 'preact';
import { useRef } from 'preact/hooks';
import type { ItemOf } from '../../api/calls.js';
import { ruleLine, typoWarning } from '../../auth/chain/rule-lines.js';
import { rulePathOf } from '../../ops/access/rule-paths.js';
import { ALL_TENANTS } from '../../plugin/login-name.js';
import { useLoad, usePages } from '../loading.js';
import { call, readList } from '../requests.js';
import { useOneTenant, useSession } from '../session.js';
import { FieldError } from '../values/field-errors.js';
import { plural, visible } from '../values/format.js';
import { parseRules } from '../values/rules.js';
import { Dialog, Input, Select, TextArea, type Values } from '../widgets/forms.js';
import { Badge, Card, Empty, Name } from '../widgets/layout.js';
import { PagedTable, useTenantColumn } from '../widgets/table.js';
import { TenantSelect } from '../widgets/tenant-choice.js';
import { UnmatchedTopics } from './unmatched-topics.js';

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

function rulesIn({ rules = '' }: Values): ReturnType<typeof parseRules> {
  const parsed = parseRules(rules);
  if (parsed.length === 0)
    throw new FieldError('rules', 'write at least one rule; to have none, press Delete in the list');
  return parsed;
}

function put(
  subject: Subject,
  values: Values,
  how: { force?: boolean; dryRun?: boolean; ifMatch?: string | undefined },
) {
  const [path, input] = rulePathOf(subject);
  const { force, ...conditions } = how;
  return call(`PUT ${path}`, { ...input, ...conditions, body: { rules: rulesIn(values), force } });
}

async function remove(subject: Subject, ifMatch: string | undefined): Promise<string> {
  const [path, input] = rulePathOf(subject);
  await call(`DELETE ${path}`, { ...input, ifMatch });
  return 'The rules were deleted.';
}

/** Users may also come from tokens or a login server, so an unknown name is only worth a question. */
async function unknownUserText({ tenant, kind, name }: Subject): Promise<string | false> {
  if (kind !== 'user') return false;
  const { items } = await readList('GET /api/v1/users', { tenant: tenant || undefined, nameContains: name });
  return (
    !items.some(user => user.name === name) &&
    `No stored user is named ${name}. These rules apply only if somebody logs in under that name.`
  );
}

function rulesCell({ rules }: Pick<RuleList, 'rules'>): VNode {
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

/** Returns the functions that save a list, and that say what speaks against that. */
function useSaving(onChanged: () => void) {
  /** The result of the last dry run, of which the operator has been warned. */
  const tried = useRef<{ readonly lockOut?: string | undefined; readonly version?: string }>({});
  const set = async (subject: Subject, values: Values, ifMatch = tried.current.version) => {
    const force = tried.current.lockOut !== undefined;
    const { warnings = [] } = await put(subject, values, { force, ifMatch }).finally(onChanged);
    const scope = subject.tenant === ALL_TENANTS ? 'for all tenants' : `in the tenant ${subject.tenant}`;
    return [`The rules are stored ${scope}.`, ...warnings].join(' ');
  };
  const warningFor = async (subject: Subject, values: Values, isNew: boolean): Promise<ComponentChildren> => {
    // Only the node knows whom a name such as acme/dev means.
    const trial = await put(subject, values, { dryRun: true });
    tried.current = trial;
    const replaced = isNew ? trial.replaced : undefined;
    const texts = [
      trial.lockOut,
      ...rulesIn(values).map(typoWarning),
      isNew && replaced === undefined && (await unknownUserText(trial)),
    ].filter(text => typeof text === 'string');
    if (texts.length === 0 && replaced === undefined) return undefined;
    return (
      <>
        {texts.map(text => (
          <p key={text}>{visible(text)}</p>
        ))}
        {replaced && <>The new rules replace these: {rulesCell({ rules: replaced })}</>}
      </>
    );
  };
  return { set, warningFor };
}

function Addition({ set, warningFor }: ReturnType<typeof useSaving>): VNode {
  const firstTenant = useOneTenant();
  return (
    <Dialog
      action="Add rules"
      title="New rules"
      mainField="rules"
      onSubmit={(values, ifMatch) => set(subjectOf(values), values, ifMatch)}
      warningFor={async values => warningFor(subjectOf(values), values, true)}
      warnedAction="Save anyway"
      isPrimary
    >
      <TenantSelect value={firstTenant} allowsAll />
      <Select label="For" name="kind" options={SUBJECTS} />
      <Input label="Name" name="name" blanks="ask" />
      <RulesField />
    </Dialog>
  );
}

export function Rules({ nameContains }: { readonly nameContains: string | undefined }): VNode {
  const { tenant, mayChange } = useSession();
  const paged = usePages('GET /api/v1/access-rules', { tenant, nameContains }, PER_PAGE);
  const unmatched = useLoad('GET /api/v1/access-rules/unmatched', { tenant });
  const { set, warningFor } = useSaving(() => {
    paged.reload();
    unmatched.reload();
  });
  const actions = (list: RuleList) => (
    <>
      <Dialog
        action="Change"
        title="Change these rules"
        mainField="rules"
        tenant={list.tenant}
        version={list.version}
        onSubmit={(values, ifMatch) => set(list, values, ifMatch)}
        warningFor={values => warningFor(list, values, false)}
        warnedAction="Save anyway"
      >
        {subjectCell(list)}
        <RulesField list={list} />
      </Dialog>{' '}
      <Dialog
        action="Delete"
        title={`Delete ${plural(list.rules.length, 'rule')}?`}
        tenant={list.tenant}
        version={list.version}
        onSubmit={(_, ifMatch) => remove(list, ifMatch).finally(paged.reload)}
        isDangerous
      >
        {subjectCell(list)}
        {rulesCell(list)}
        <p>Connected clients are checked against the remaining rules.</p>
      </Dialog>
    </>
  );
  const addition = mayChange && <Addition set={set} warningFor={warningFor} />;
  return (
    <Card title="Access rules" aside={addition}>
      <UnmatchedTopics loaded={unmatched} />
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

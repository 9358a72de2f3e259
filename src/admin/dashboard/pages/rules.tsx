import type { VNode } from 'preact';
import { useRef } from 'preact/hooks';
import { ruleLine, typoWarning } from '../../../broker/auth/chain/rule-lines.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import type { ItemOf } from '../../api/calls.js';
import { rulePathOf } from '../../ops/access/rule-paths.js';
import { useLoad, usePages } from '../loading.js';
import { call, readList } from '../requests.js';
import { useOneTenant, useSession } from '../session.js';
import { FieldError } from '../values/field-errors.js';
import { plural } from '../values/format.js';
import { parseRules } from '../values/rules.js';
import { SettingChange } from '../widgets/deletion.js';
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
  conditions: { accept?: string; dryRun?: boolean; ifMatch?: string | undefined },
) {
  const [path, input] = rulePathOf(subject);
  return call(`PUT ${path}`, { ...input, ...conditions, body: { rules: rulesIn(values) } });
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

/** Returns a function that gives the properties of a dialog which saves a list. */
function useSaving() {
  /** The version of the rules that a new list replaces. */
  const replacedVersion = useRef<string | undefined>(undefined);
  return (subjectIn: (values: Values) => Subject, isNew: boolean) => ({
    mainField: 'rules',
    warnedAction: 'Save anyway',
    async onSubmit(values: Values, ifMatch: string | undefined, accept: string) {
      const conditions = { accept, ifMatch: ifMatch ?? replacedVersion.current };
      const { tenant, warnings = [] } = await put(subjectIn(values), values, conditions);
      return [
        `The rules are stored ${tenant === ALL_TENANTS ? 'for all tenants' : `in the tenant ${tenant}`}.`,
        ...warnings,
      ].join(' ');
    },
    async preview(values: Values) {
      // Only the node knows whom a name such as acme/dev means.
      const trial = await put(subjectIn(values), values, { dryRun: true });
      replacedVersion.current = trial.version;
      if (!isNew) return trial;
      const { replaced: rules } = trial;
      return {
        ...trial,
        details: rules ? (
          <>The new rules replace these: {rulesCell({ rules })}</>
        ) : (
          await unknownUserText(trial)
        ),
      };
    },
  });
}

export function Rules({ nameContains }: { readonly nameContains: string | undefined }): VNode {
  const { tenant, mayChange } = useSession();
  const paged = usePages('GET /api/v1/access-rules', { tenant, nameContains }, PER_PAGE);
  const unmatched = useLoad('GET /api/v1/access-rules/unmatched', { tenant });
  const saving = useSaving();
  const actions = (list: RuleList) => (
    <>
      <Dialog
        action="Change"
        title="Change these rules"
        tenant={list.tenant}
        version={list.version}
        {...saving(() => list, false)}
      >
        {subjectCell(list)}
        <RulesField list={list} />
      </Dialog>{' '}
      <SettingChange
        action="Delete"
        title={`Delete ${plural(list.rules.length, 'rule')}?`}
        tenant={list.tenant}
        version={list.version}
        route={`DELETE ${rulePathOf(list)[0]}`}
        input={rulePathOf(list)[1]}
        onDone={() => 'The rules were deleted.'}
      >
        {subjectCell(list)}
        {rulesCell(list)}
      </SettingChange>
    </>
  );
  const firstTenant = useOneTenant();
  const addition = mayChange && (
    <Dialog action="Add rules" title="New rules" {...saving(subjectOf, true)} isPrimary>
      <TenantSelect value={firstTenant} allowsAll />
      <Select label="For" name="kind" options={SUBJECTS} />
      <Input label="Name" name="name" blanks="ask" />
      <RulesField />
    </Dialog>
  );
  const isClosed = !nameContains && unmatched.data?.isInEffect && unmatched.data.tenants.length > 0;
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
            {isClosed
              ? 'Where unmatched topics are denied, no client can publish or subscribe until you add an allow rule.'
              : 'The rules of a client id come first, then those of its user, then those for all clients.'}
          </Empty>
        }
      />
    </Card>
  );
}

import type { VNode } from 'preact';
import type { UserRow } from '../../ops/access/routes.js';
import type { TopicRule } from '../../plugin/plugin.js';
import type { RuleList } from '../../records/access.js';
import { usePages } from '../loading.js';
import { request, withQuery } from '../requests.js';
import { useSession } from '../session.js';
import { Checkbox, Confirm, Form, Input, Select, TextArea, type Values } from '../widgets/forms.js';
import { Card, Empty, Heading, Name, When } from '../widgets/layout.js';
import { PagedTable } from '../widgets/table.js';

const USERS = '/api/v1/users';
const RULES = '/api/v1/access-rules';
const PER_PAGE = 20;
const SUBJECTS: Readonly<Record<RuleList['kind'], string>> = {
  user: 'User',
  client: 'Client id',
  all: 'All clients',
};
const EXAMPLE =
  'deny all home/secret/#\nallow subscribe home/#\nallow publish qos=0,1 retain=false home/+/state';
const RULE =
  /^(allow|deny) +(publish|subscribe|all)(?: +qos=([012](?:,[012])*))?(?: +retain=(true|false))? +(.+)$/;

export function UsersPage(): VNode {
  const { tenant } = useSession();
  const where =
    tenant === undefined ? ' New ones belong to the tenant default, unless you choose a tenant.' : '';
  return (
    <>
      <Heading
        title="Users and access rules"
        about={`They apply where auth.login has the link "users", and auth.rights the link "rules".${where}`}
      />
      <Users />
      <Rules />
    </>
  );
}

function userPath(name: string, tenant: string | undefined): string {
  return withQuery(`${USERS}/${encodeURIComponent(name)}`, { tenant });
}

function Users(): VNode {
  const { tenant, mayChange } = useSession();
  const paged = usePages<UserRow>(withQuery(USERS, { tenant }), PER_PAGE);
  const set = ({ name = '', password, scram }: Values) =>
    request('PUT', userPath(name, tenant), { password, scram: scram !== undefined }).then(paged.reload);
  const deletion = (user: UserRow) => (
    <Confirm
      action="Delete"
      question="Delete this user?"
      onSubmit={() => request('DELETE', userPath(user.name, user.tenant)).then(paged.reload)}
    >
      <p>
        The clients of <Name text={user.name} /> are disconnected.
      </p>
    </Confirm>
  );
  return (
    <Card title="Users">
      {mayChange && (
        <Form action="Set password" onSubmit={set}>
          <Input label="New or existing user" name="name" required />
          <Input label="Password" name="password" type="password" autocomplete="new-password" required />
          <Checkbox label="Allow SCRAM" name="scram" />
        </Form>
      )}
      <PagedTable
        paged={paged}
        keyOf={user => `${user.tenant}/${user.name}`}
        columns={[
          { title: 'User', cell: ({ name }) => <Name text={name} /> },
          { title: 'Tenant', cell: user => <Name text={user.tenant} /> },
          { title: 'SCRAM', cell: ({ scram }) => (scram ? 'yes' : 'no'), isOptional: true },
          { title: 'Changed', cell: ({ changedAtMs }) => <When atMs={changedAtMs} />, isOptional: true },
          mayChange && { title: '', cell: deletion },
        ]}
        empty={<Empty title="There are no stored users">A user of a tenant logs in as TENANT/USER.</Empty>}
      />
    </Card>
  );
}

function ruleText({ permission, action, qos, retain, topic = '#' }: TopicRule): string {
  return [permission, action, qos && `qos=${qos}`, retain !== undefined && `retain=${retain}`, topic]
    .filter(Boolean)
    .join(' ');
}

function parseRules(text: string): object[] {
  return text.split(/\r?\n/).flatMap((line, at) => {
    if (line.trim() === '') return [];
    const [, permission, action, qos, retain, topic] = RULE.exec(line.trim()) ?? [];
    if (topic === undefined) throw new Error(`line ${at + 1} is not a rule such as "allow publish home/#"`);
    return {
      permission,
      action,
      topic,
      qos: qos?.split(',').map(Number),
      retain: retain && retain === 'true',
    };
  });
}

function rulesPath(kind: string, name: string, tenant: string | undefined): string {
  // A name with "all clients" is a slip that would give one user's rights to everybody.
  if ((kind === 'all') !== (name === ''))
    throw new Error('give a name for a user or a client id, and none for all clients');
  return withQuery(kind === 'all' ? `${RULES}/all` : `${RULES}/${kind}s/${encodeURIComponent(name)}`, {
    tenant,
  });
}

function Rules(): VNode {
  const { tenant, mayChange } = useSession();
  const paged = usePages<RuleList>(withQuery(RULES, { tenant }), PER_PAGE);
  const set = ({ kind = '', name = '', rules = '' }: Values) =>
    request('PUT', rulesPath(kind, name, tenant), { rules: parseRules(rules) }).then(paged.reload);
  const rulesCell = ({ rules }: RuleList) =>
    rules.map(ruleText).map(text => (
      <div key={text}>
        <Name text={text} />
      </div>
    ));
  return (
    <Card title="Access rules">
      {mayChange && (
        <Form action="Set rules" onSubmit={set} isStacked>
          <div class="row">
            <Select label="For" name="kind" options={SUBJECTS} />
            <Input label="Name" name="name" />
          </div>
          <TextArea
            label="Rules, one in each line; the first that matches decides"
            name="rules"
            placeholder={EXAMPLE}
          />
        </Form>
      )}
      <PagedTable
        paged={paged}
        keyOf={list => `${list.tenant}/${list.kind}/${list.name}`}
        columns={[
          {
            title: 'For',
            cell: ({ kind, name }) => (
              <>
                {SUBJECTS[kind]} <Name text={name} />
              </>
            ),
          },
          { title: 'Tenant', cell: list => <Name text={list.tenant} />, isOptional: true },
          { title: 'Rules', cell: rulesCell },
          mayChange && { title: '', cell: list => <RuleActions list={list} onChanged={paged.reload} /> },
        ]}
        empty={
          <Empty title="There are no stored rules">
            The rules of a client id come first, then those of its user, then those for all clients.
          </Empty>
        }
      />
    </Card>
  );
}

function RuleActions({
  list,
  onChanged,
}: {
  readonly list: RuleList;
  readonly onChanged: () => void;
}): VNode {
  const path = rulesPath(list.kind, list.name, list.tenant);
  const replace = ({ rules = '' }: Values) =>
    request('PUT', path, { rules: parseRules(rules) }).then(onChanged);
  return (
    <>
      <Confirm action="Change" question="Change these rules?" onSubmit={replace}>
        <TextArea
          label="Rules"
          name="rules"
          value={list.rules.map(ruleText).join('\n')}
          placeholder={EXAMPLE}
        />
      </Confirm>{' '}
      <Confirm
        action="Delete"
        question="Delete these rules?"
        onSubmit={() => request('DELETE', path).then(onChanged)}
      >
        <p>Connected clients are checked against the remaining rules.</p>
      </Confirm>
    </>
  );
}

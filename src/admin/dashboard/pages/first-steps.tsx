/** The card of the Overview that leads through the setting up of a new broker. */

import type { ComponentChildren, VNode } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import { ruleLine } from '../../../broker/auth/chain/rule-lines.js';
import { duration } from '../../../common/base/duration.js';
import { NO_VERSION } from '../../../common/base/no-version.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import { useLoad } from '../loading.js';
import { call } from '../requests.js';
import { administersCluster, useSession } from '../session.js';
import { FieldError } from '../values/field-errors.js';
import {
  type Check,
  certificateCommands,
  clientsOf,
  DEVICE_RULE,
  isHost,
  loginAndTlsCheck,
  type Nodes,
  type RuleList,
  reachOf,
  subscribeCommand,
  TLS_LINES,
  topicsCheck,
  userCheck,
} from '../values/first-steps.js';
import { plural } from '../values/format.js';
import { parseRules } from '../values/rules.js';
import { CopyButton } from '../widgets/copy.js';
import { Form, Input, type Values } from '../widgets/forms.js';
import { Badge, Button, Card, Link } from '../widgets/layout.js';

const LISTS_MAX = 100;
const EXAMPLE_HOST = 'broker.example.com';

/** The browser keeps the value, because the steps include a restart of the broker. */
function useKept(key: string): [string | null, (value: string) => void] {
  const [value, setValue] = useState(() => localStorage.getItem(key));
  const keep = (next: string) => {
    localStorage.setItem(key, next);
    setValue(next);
  };
  return [value, keep];
}

/** Returns the card and the button that toggles it. It appears by itself if a first visit finds no client. */
export function useFirstSteps(nodes: Nodes | undefined): {
  readonly card?: VNode | false;
  readonly button?: VNode;
} {
  const [choice, choose] = useKept('shoalmq.first-steps');
  const isOffered = administersCluster(useSession().caller) && nodes !== undefined;
  useEffect(() => {
    if (isOffered && choice === null) choose(clientsOf(nodes) === 0 ? 'shown' : 'hidden');
  });
  if (!isOffered) return {};
  const isShown = choice === 'shown';
  return {
    card: isShown && <FirstSteps nodes={nodes} />,
    button: (
      <Button onClick={() => choose(isShown ? 'hidden' : 'shown')}>
        {isShown ? 'Hide first steps' : 'First steps'}
      </Button>
    ),
  };
}

function FirstSteps({ nodes }: { readonly nodes: Nodes }): VNode | null {
  const users = useLoad('GET /api/v1/users', { limit: LISTS_MAX }).data;
  const backups = useLoad('GET /api/v1/backups', {}).data;
  const unmatched = useLoad('GET /api/v1/access-rules/unmatched', {}).data;
  const rules = useLoad('GET /api/v1/access-rules', { limit: LISTS_MAX }).data;
  const [host, setHost] = useKept('shoalmq.host');
  if (!users || !backups || !unmatched || !rules) return null;
  const clients = clientsOf(nodes);
  const { ageMs, isOverdue } = backups;
  const steps: readonly (Check & { readonly title: string; readonly body: ComponentChildren })[] = [
    { title: 'Add a user', ...userCheck(nodes, users.items.length > 0), body: <UserStep /> },
    {
      title: 'Give each device its own topics',
      ...topicsCheck(nodes, unmatched.tenants, rules.items, rules.cursor ? [] : users.items),
      body: <TopicsStep lists={rules.items} denies={unmatched.tenants.includes(ALL_TENANTS)} />,
    },
    {
      title: 'Require a login, and serve other machines with TLS',
      ...loginAndTlsCheck(nodes),
      body: <TlsStep host={host} onHost={setHost} />,
    },
    {
      title: 'Connect a first device',
      isDone: clients > 0,
      state: clients > 0 ? `The listeners have ${plural(clients, 'connection')}.` : 'No client is connected.',
      body: <DeviceStep command={subscribeCommand(nodes, host ?? location.hostname)} />,
    },
    {
      title: 'Make a backup',
      isDone: ageMs !== undefined && !isOverdue,
      state: ageMs === undefined ? 'No backup is recorded.' : `The last backup is ${duration(ageMs)} old.`,
      body: <BackupStep />,
    },
  ];
  const next = steps.findIndex(({ isDone }) => !isDone);
  const progress = `${steps.filter(({ isDone }) => isDone).length} of ${steps.length} done`;
  return (
    <Card title="First steps" aside={<Badge tone={next < 0 ? 'good' : 'accent'}>{progress}</Badge>}>
      <ol class="chain steps">
        {steps.map(({ title, isDone, state, body }, at) => (
          <li key={title}>
            <details open={at === next}>
              <summary>
                <strong>{title}</strong> {isDone && <Badge tone="good">done</Badge>}{' '}
                <span class="muted">{state}</span>
              </summary>
              <div class="stacked">{body}</div>
            </details>
          </li>
        ))}
      </ol>
    </Card>
  );
}

function Lines({ text }: { readonly text: string }): VNode {
  return (
    <div class="row">
      <pre class="grow">{text}</pre>
      <CopyButton label="Copy" text={() => `${text}\n`} />
    </div>
  );
}

function UserStep(): VNode {
  return (
    <p>
      Open <Link to="users">Users</Link>, and press <b>Add user</b>. Give each device a user of its own.
    </p>
  );
}

/** The rule goes behind those that all clients of all tenants have already, but before a denial of everything. */
function TopicsStep({
  lists,
  denies,
}: {
  readonly lists: readonly RuleList[];
  readonly denies: boolean;
}): VNode {
  const list = lists.find(({ tenant, kind }) => tenant === ALL_TENANTS && kind === 'all');
  const [lines, reach] = [list?.rules.map(ruleLine) ?? [], reachOf(list?.rules ?? [])];
  const isStored = lines.slice(0, reach).includes(DEVICE_RULE);
  const rules = parseRules(lines.toSpliced(reach, 0, DEVICE_RULE).join('\n'));
  const add = (_: Values, ifMatch: string | undefined, accept: string) =>
    call('PUT /api/v1/access-rules/all-tenants/all', { body: { rules }, ifMatch, accept });
  const deny = (_: Values, _version: unknown, accept: string) =>
    call('PUT /api/v1/access-rules/unmatched', { body: { scope: ALL_TENANTS }, accept });
  return (
    <>
      <p>
        With the rule <code>{DEVICE_RULE}</code>, the user ann may use only the topics below{' '}
        <code>devices/ann/</code>, in any tenant. All other topics are denied from then on, so give a backend
        its own rules under <Link to="users">Users</Link>.
      </p>
      {!isStored && (
        <Form action="Add this rule" version={list?.version ?? NO_VERSION} onSubmit={add} isStacked />
      )}
      {isStored && <p>This rule is stored{denies ? '' : ', but the other topics are still allowed'}.</p>}
      {isStored && !denies && <Form action="Deny all other topics" onSubmit={deny} isStacked />}
    </>
  );
}

function TlsStep({
  host,
  onHost,
}: {
  readonly host: string | null;
  readonly onHost: (host: string) => void;
}): VNode {
  const submit = ({ host: entered = '' }: Values) => {
    if (!isHost(entered))
      throw new FieldError('host', 'it must be a host name or an IPv4 address, without a scheme or a port');
    onHost(entered);
  };
  return (
    <>
      <Form action="Use this name" onSubmit={submit}>
        <Input
          label="Name or address at which devices reach the broker"
          name="host"
          value={host ?? ''}
          placeholder={EXAMPLE_HOST}
          required
        />
      </Form>
      {/* Commands with an example's name would renew the certificate for that name, and lock the devices out. */}
      {host === null ? (
        <p>Enter the name to get the commands that make or renew a certificate.</p>
      ) : (
        <>
          <p>
            Unless you have a certificate, run this with OpenSSL 3 in the folder in which the broker was
            started. Run it again within each year to renew the certificate.{' '}
            <b>
              Devices must trust <code>ca.pem</code>
            </b>
            , because a renewal replaces <code>host.pem</code>.
          </p>
          <Lines text={certificateCommands(host)} />
        </>
      )}
      <p>
        Put these lines into <code>shoalmq.yaml</code> in that folder, or merge them into the file that you
        have, without <code>auth.anonymous</code>. They keep the ports without TLS on this machine, unless an
        option or an environment variable sets their <code>host</code>.
      </p>
      <Lines text={TLS_LINES} />
      <p>
        Stop the broker, and start it with that file. Then open the new link to the dashboard, which checks
        the result.
      </p>
      <Lines text="npx shoalmq start --config shoalmq.yaml" />
    </>
  );
}

function DeviceStep({ command }: { readonly command: string | undefined }): VNode {
  return (
    <>
      <p>
        Connect a device with the user's name and password. <Link to="refusals">Refusals</Link> says why a
        client is not admitted.
        {command && ' This command can stand in for a device. Replace USER in both places:'}
      </p>
      {command && <Lines text={command} />}
      {command?.includes('--cafile') && (
        <p>
          Copy <code>ca.pem</code> to the device first, and let the port through your firewall. The file lasts
          20 years, and a renewal does not change it.
        </p>
      )}
    </>
  );
}

function BackupStep(): VNode {
  return (
    <>
      <p>
        Run this in the broker's folder. Add <code>--config</code> if your file sets another data directory.
      </p>
      <Lines text="npx shoalmq backup first.backup" />
      <p>
        Copy the file to another machine, together with the configuration. The manual's page "Backup" has a
        timer that makes one each night.
      </p>
    </>
  );
}

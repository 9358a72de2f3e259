import type { VNode } from 'preact';
import { duration } from '../../../common/base/duration.js';
import { localText } from '../../../common/base/io/date-text.js';
import { sharingText } from '../../../common/clients/device-views.js';
import type { Device } from '../../../common/clients/devices.js';
import { useLoad } from '../loading.js';
import { call } from '../requests.js';
import { useHasSeveralNodes, useSession } from '../session.js';
import { plural, visible } from '../values/format.js';
import { DeviceState, foldedText, periodText, STATUSES, statusOf } from '../widgets/devices.js';
import { Dialog } from '../widgets/forms.js';
import { Await, Card, Link, Name, Notice, When } from '../widgets/layout.js';
import { Table } from '../widgets/table.js';
import { DeviceDeletion } from './device-deletion.js';
import { RuleFromEstimate } from './overdue-rules.js';

/** Renders the state of a device and its last connections to any node. */
export function DeviceHistory({ id, tenant }: { readonly id: string; readonly tenant: string }): VNode {
  const loaded = useLoad('GET /api/v1/devices/:id', { id, tenant, fold: true });
  const { mayChange } = useSession();
  const forget = async () => {
    const { missing } = await call('DELETE /api/v1/devices/:id', { id, tenant });
    const later =
      missing.length === 0 ? '' : ` ${missing.join(', ')} did not answer, and will forget them later.`;
    return `The past connections of ${id} are forgotten.${later}`;
  };
  const forgetting = mayChange && loaded.data?.connections.some(({ by }) => by) && (
    <Dialog action="Forget" title="Forget this device?" tenant={tenant} onSubmit={forget} isDangerous>
      <p>
        All nodes delete its past connections with their addresses. Its session stays, and it may connect
        again.
      </p>
    </Dialog>
  );
  return (
    <Card title="Last connections" aside={forgetting}>
      {loaded.error?.status === 404 ? (
        <p class="muted">No connection of this client id is on record.</p>
      ) : (
        <Await loaded={loaded}>
          {device => (
            <>
              <ChangingIds device={device} />
              <Expectation device={device} />
              <History device={device} />
            </>
          )}
        </Await>
      )}
    </Card>
  );
}

function ChangingIds(props: { readonly device: Device }): VNode | null {
  const { tenant, folded } = props.device;
  const { mayChange } = useSession();
  if (folded === undefined) return null;
  return (
    <div class="row">
      <p class="offer">
        This is one of{' '}
        <Link to="clients" params={{ view: 'changing-ids', prefix: folded.prefix, tenant }}>
          {foldedText(folded)}
        </Link>
        , which are judged together as one device.
      </p>
      {mayChange && folded.prefix !== '' && (
        <DeviceDeletion action="Forget all" tenant={tenant} prefix={folded.prefix} />
      )}
    </div>
  );
}

function RuleLink({
  prefix,
  tenant,
}: {
  readonly prefix: string | undefined;
  readonly tenant: string;
}): VNode {
  return (
    <Link to="clients" params={{ view: 'overdue', tenant }}>
      rule for {prefix ? <Name text={prefix} /> : 'all devices'}
    </Link>
  );
}

/** Says whether the device publishes as often as expected, and where that expectation comes from. */
function Expectation(props: { readonly device: Device }): VNode | null {
  const { tenant, expected, exemptBy, possiblyReplacedBy: later } = props.device;
  if (exemptBy !== undefined)
    return (
      <p>
        By the <RuleLink tenant={tenant} prefix={exemptBy} />, this device is never overdue.
      </p>
    );
  if (expected === undefined) return null;
  const { source, prefix, dueAtMs } = expected;
  const status = statusOf(expected, props.device);
  const due = <When atMs={dueAtMs} />;
  const verdict = {
    'on-time': 'This device is on time.',
    replaced: (
      <>
        This id is not late yet, but its device may have the id <Name text={later ?? ''} /> now.
      </>
    ),
    overdue: (
      <>
        This device became overdue {due}
        {later && (
          <>
            , unless it has the id <Name text={later} /> now
          </>
        )}
        .
      </>
    ),
    grace: <>After the broker's downtime, this device becomes overdue {due}.</>,
    unknown: 'This device is overdue, unless it is on a node that does not answer.',
    folded:
      'The latest id has published in time. If the ids belong to several devices, another may be overdue.',
  }[status];
  return (
    <Notice tone={STATUSES[status][0]}>
      <div class="row">
        <p class="offer">
          <strong>{verdict}</strong>{' '}
          {source === 'rule' ? (
            <>
              By the <RuleLink tenant={tenant} prefix={prefix} />
            </>
          ) : (
            'By an estimate'
          )}
          , it should publish at least every {periodText(expected)}.
        </p>
        <RuleFromEstimate {...props} />
      </div>
    </Notice>
  );
}

function History({ device }: { readonly device: Device }): VNode {
  const { connections, lastPublishAtMs, reconnects, sharedBy } = device;
  const { connectedAtMs, endedAtMs, by } = connections[0]!;
  const end = by === 'takeover' ? 'was taken over' : 'left';
  return (
    <>
      <p>
        <DeviceState device={device} /> It {endedAtMs === undefined ? 'connected' : end}{' '}
        <When atMs={endedAtMs ?? connectedAtMs} />, and{' '}
        {lastPublishAtMs === undefined ? (
          'has no PUBLISH on record'
        ) : (
          <>
            last published <When atMs={lastPublishAtMs} />
          </>
        )}
        .{reconnects > 0 && ` It has had ${plural(reconnects, 'reconnect')} in about the last hour.`}
      </p>
      {sharedBy && <Notice tone="warn">These are {sharingText(device)}. Give each its own client id.</Notice>}
      <Table
        rows={connections}
        keyOf={(_, index) => index}
        columns={[
          { title: 'Began', cell: one => <time>{localText(one.connectedAtMs)}</time> },
          { title: 'Lasted', cell: one => duration((one.endedAtMs ?? Date.now()) - one.connectedAtMs) },
          { title: 'Address', cell: ({ address }) => address },
          connections.some(({ user }) => user !== '') && {
            title: 'User',
            cell: ({ user }) => <Name text={user} />,
          },
          useHasSeveralNodes() && { title: 'Node', cell: ({ node }) => node },
          { title: 'End', cell: ({ reason = 'still open' }) => <span class="prose">{visible(reason)}</span> },
        ]}
        empty={null}
      />
    </>
  );
}

import type { VNode } from 'preact';
import { duration } from '../../../common/base/duration.js';
import type { ResultOf } from '../../api/calls.js';
import { lagWords } from '../../ops/storage/lag-words.js';
import { useLoad, useLoadWith } from '../loading.js';
import { call, read } from '../requests.js';
import { useSession } from '../session.js';
import { amountOf } from '../values/amounts.js';
import { compact, count, percent, plural, size, visible } from '../values/format.js';
import { Amount, Checkbox, Dialog, type Values } from '../widgets/forms.js';
import { LastBackup } from '../widgets/last-backup.js';
import {
  Await,
  Badge,
  Card,
  Empty,
  EmptyCard,
  Facts,
  Heading,
  Name,
  Notice,
  ReadAt,
  type Tone,
} from '../widgets/layout.js';
import { type Column, Table } from '../widgets/table.js';

type Finding = ResultOf<'GET /cluster/doctor'>['findings'][number];
type MemberRow = ResultOf<'GET /cluster/members'>['members'][number];
type NodeRow = ResultOf<'GET /node/maintenance'>['nodes'][number];
type RangeRow = ResultOf<'GET /kv/ranges'>['ranges'][number];

/** The doctor probes the ports of all nodes, so it is asked less often than the other reports. */
const DOCTOR_REFRESH_MS = 30_000;
const NO_CLUSTER = 409;

export function ClusterPage(): VNode {
  const members = useLoad('GET /cluster/members', {});
  const maintenance = useLoad('GET /node/maintenance', members.data && {});
  // The findings must not contradict the cards beside them, so each change of those asks the doctor again.
  const states = members.data?.members.map(({ id, state, load }) => [id, state, load === null]);
  const seen = JSON.stringify([states, members.data?.lost.length, useSession().health.data?.health]);
  const doctor = useLoadWith((members.data || members.error) && seen, DOCTOR_REFRESH_MS, signal =>
    read('GET /cluster/doctor', {}, signal),
  );
  const ranges = useLoad('GET /kv/ranges', {});
  return (
    <>
      <Heading title="Cluster" about="The nodes, and the ranges of stored data that they replicate." />
      {members.error?.status === NO_CLUSTER ? (
        <EmptyCard title="This node runs alone">
          To form a cluster, start each node with <code>cluster.seeds</code> set to the address of another.
        </EmptyCard>
      ) : (
        <Await loaded={members}>
          {report => (
            <div class="nodes">
              {report.members.map(member => (
                <NodeCard
                  key={member.id}
                  member={member}
                  drain={maintenance.data?.nodes.find(({ id }) => id === member.id)}
                />
              ))}
              {report.lost.map(({ id, name, address, sinceMs }) => (
                <Card key={id} title={name} aside={<Badge tone="bad">lost</Badge>}>
                  <Facts facts={{ Address: address, 'Lost for': duration(report.atMs - sinceMs) }} />
                </Card>
              ))}
            </div>
          )}
        </Await>
      )}
      <LastBackup />
      <Card title="The doctor's findings" aside={<ReadAt loaded={doctor} />}>
        <Await loaded={doctor}>{({ findings }) => <Findings findings={findings} />}</Await>
      </Card>
      <Card title="Ranges" aside={LEGEND}>
        <Lags ranges={ranges.data?.ranges ?? []} />
        <Await loaded={ranges}>{report => <Ranges ranges={report.ranges} />}</Await>
      </Card>
    </>
  );
}

function Findings({ findings }: { readonly findings: readonly Finding[] }): VNode {
  return (
    <>
      {findings.every(({ severity }) => severity === 'note') && (
        <Notice tone="good">Nothing looks wrong.</Notice>
      )}
      {findings.map(({ severity, what, remedy }) => (
        <Notice key={what} tone={severity === 'wrong' ? 'bad' : 'plain'}>
          <strong>{visible(what)}</strong> {visible(remedy)}
        </Notice>
      ))}
    </>
  );
}

interface NodeProps {
  readonly member: MemberRow;
  readonly drain: NodeRow | undefined;
}

function stateOf({ member, drain }: NodeProps): [Tone, string] {
  if (member.state === 'suspect' || member.load === null) return ['bad', 'not answering'];
  const phase = drain?.phase ?? 'serving';
  return phase === 'serving' ? ['good', phase] : ['warn', phase === 'drained' ? phase : 'draining'];
}

function NodeCard(props: NodeProps): VNode {
  const { member, drain } = props;
  const { mayChange } = useSession();
  const { load } = member;
  const [tone, state] = stateOf(props);
  const node = String(member.id);
  const start = async (values: Values) => {
    const body = {
      node,
      clientsPerSecond: amountOf(values, 'clientsPerSecond')!,
      noticeSeconds: amountOf(values, 'noticeSeconds'),
      forced: values.forced !== undefined,
    };
    await call('POST /node/drain', { body });
    return `${member.name} is draining.`;
  };
  const undo = async () => {
    await call('POST /node/undrain', { body: { node } });
    return `${member.name} serves again.`;
  };
  return (
    <Card title={member.name} aside={<Badge tone={tone}>{state}</Badge>}>
      <p class="muted">
        {member.address} · {member.version}
        {member.isSelf && ' · this node'}
      </p>
      {load && (
        <label class="load">
          Busiest thread <meter value={load.utilization} low={0.7} high={0.9} optimum={0} />{' '}
          {percent(load.utilization)}
        </label>
      )}
      <Facts
        facts={{
          Connections: load ? count(load.connections) : undefined,
          Memory: load ? size(load.residentBytes) : undefined,
          Up: load ? duration(load.uptimeMs) : undefined,
          Leads: drain && plural(drain.leads, 'range'),
        }}
      />
      {mayChange && state === 'serving' && (
        <Dialog isDangerous action="Drain" title={`Drain ${member.name}?`} onSubmit={start}>
          <p>
            First its <code>/readyz</code> fails, so that load balancers send it no new clients. After the
            notice, its clients and leaderships move to other nodes, and it can be stopped.
          </p>
          <Amount label="Notice" name="noticeSeconds" value={10} required />
          <Amount label="Clients per second" name="clientsPerSecond" value={500} min={1} required />
          <Checkbox label="Drain it even if the cluster needs it (--force)" name="forced" />
        </Dialog>
      )}
      {mayChange && tone === 'warn' && (
        <Dialog action="Undrain" title={`Let ${member.name} serve again?`} onSubmit={undo} />
      )}
    </Card>
  );
}

const RANGE_TONES: Readonly<Record<RangeRow['state'], Tone>> = {
  well: 'good',
  changing: 'accent',
  degraded: 'warn',
  'no-leader': 'bad',
  'no-quorum': 'bad',
};

function Replica({ part }: { readonly part: string }): VNode {
  return <span class={`replica ${part}`} role="img" aria-label={part} title={part} />;
}

const LEGEND = (
  <span class="row legend muted">
    {['leader', 'voter', 'learner', 'lost'].map(part => (
      <span key={part}>
        <Replica part={part} /> {part}
      </span>
    ))}
  </span>
);

function Lags({ ranges }: { readonly ranges: readonly RangeRow[] }): VNode {
  const lags = ranges.flatMap(({ members }) => members.flatMap(({ lag }) => lag ?? []));
  return (
    <>
      {lags.map(lag => (
        <Notice key={`${lag.range} ${lag.store}`} tone={lag.step === 'no-room' ? 'bad' : 'warn'}>
          {visible(lagWords(lag))}
        </Notice>
      ))}
    </>
  );
}

/** Renders a row for each range and a column for each store, with the replicas where they cross. */
function Ranges({ ranges }: { readonly ranges: readonly RangeRow[] }): VNode {
  const stores = [...new Set(ranges.flatMap(({ members }) => members.map(({ name }) => name)))].sort();
  const columnOf = (store: string): Column<RangeRow> => ({
    title: store.replace(/^apply-0@/, ''),
    cell: ({ members, leader }) => {
      const member = members.find(({ name }) => name === store);
      if (member === undefined) return null;
      return <Replica part={!member.alive ? 'lost' : member.id === leader?.id ? 'leader' : member.role} />;
    },
  });
  return (
    <Table
      rows={ranges}
      keyOf={({ id }) => id}
      columns={[
        { title: 'Holds', cell: ({ service }) => <strong>{service}</strong> },
        {
          title: 'Keys',
          cell: ({ from, to }) => (from || to ? <Name text={`${from} … ${to}`} /> : 'all'),
        },
        {
          title: 'State',
          cell: ({ state }) => <Badge tone={RANGE_TONES[state]}>{state.replace('-', ' ')}</Badge>,
        },
        ...stores.map(columnOf),
        {
          title: 'Sessions',
          cell: ({ service, sessions }) => (service === 'sessions' ? count(sessions) : null),
          isNumber: true,
        },
        { title: 'Size', cell: ({ bytes }) => size(bytes), isNumber: true },
        {
          title: 'Writes/s',
          cell: range => compact(range.writesPerSecond),
          isNumber: true,
        },
        {
          title: 'Busy',
          cell: ({ applyShare }) => percent(applyShare),
          isNumber: true,
        },
      ]}
      empty={
        <Empty title="There are no ranges yet">
          They appear when the first stores have found each other.
        </Empty>
      }
    />
  );
}

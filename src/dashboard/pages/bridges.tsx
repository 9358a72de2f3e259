import type { VNode } from 'preact';
import type { ItemOf } from '../../api/calls.js';
import { sinkKindOf } from '../../config/bridge-urls.js';
import { useLoad } from '../loading.js';
import { useSession } from '../session.js';
import { count, plural, size, visible } from '../values/format.js';
import {
  Await,
  Badge,
  Card,
  Empty,
  Facts,
  Heading,
  Name,
  Notice,
  type Tone,
  When,
} from '../widgets/layout.js';

type Bridge = ItemOf<'GET /api/v1/bridges'>;

const TONES: Readonly<Record<Bridge['state'], Tone>> = {
  connected: 'good',
  starting: 'plain',
  connecting: 'warn',
  disconnected: 'bad',
  unassigned: 'bad',
};

export function BridgesPage(): VNode {
  const loaded = useLoad('GET /api/v1/bridges', { tenant: useSession().tenant });
  return (
    <>
      <Heading
        title="Bridges"
        about="A bridge passes messages to and from another broker, or writes them to Kafka, PostgreSQL or HTTP."
      />
      <Await loaded={loaded}>
        {({ items }) =>
          items.length === 0 ? (
            <Card>
              <Empty title="There are no bridges">
                The section <code>bridges</code> of the configuration adds them.
              </Empty>
            </Card>
          ) : (
            <div class="columns">
              {items.map(bridge => (
                <BridgeCard key={bridge.name} bridge={bridge} />
              ))}
            </div>
          )
        }
      </Await>
    </>
  );
}

/** Returns the numbers of a bridge's dropped messages, each with its direction and reason in words. */
export function dropsOf(bridge: Bridge): (readonly [reason: string, messages: number])[] {
  const flow = (direction: string, { dropped }: Bridge['in']) =>
    Object.entries(dropped).map(
      ([reason, messages]) => [`${direction}, ${reason.replace('_', ' ')}`, messages] as const,
    );
  return [
    ['outgoing, queue full', bridge.backlog?.dropped ?? 0] as const,
    ...flow('outgoing', bridge.out),
    ...flow('incoming', bridge.in),
  ].filter(([, messages]) => messages > 0);
}

function BridgeCard({ bridge }: { readonly bridge: Bridge }): VNode {
  const { name, state, problem, remedy, backlog } = bridge;
  const drops = dropsOf(bridge).map(([reason, messages]) => (
    <div key={reason} class="bad text">
      {count(messages)} {reason}
    </div>
  ));
  return (
    <Card title={name} aside={<Badge tone={TONES[state]}>{state}</Badge>}>
      {problem && (
        <Notice tone={state === 'connected' ? 'warn' : 'bad'}>
          {visible(problem)}
          {remedy && <div>{visible(remedy)}</div>}
        </Notice>
      )}
      <Facts
        facts={{
          Target: <Name text={bridge.url} />,
          Tenant: <Name text={bridge.tenant} />,
          Node: bridge.durable === false ? 'all, without a stored queue' : bridge.node,
          'In this state since': <When atMs={bridge.sinceMs} />,
          Sent: plural(bridge.out.forwarded, 'message'),
          Received: sinkKindOf(bridge.url) ? undefined : plural(bridge.in.forwarded, 'message'),
          Backlog: backlog ? `${plural(backlog.messages, 'message')}, ${size(backlog.bytes)}` : 'unknown',
          Dropped: drops.length === 0 ? 'none' : drops,
        }}
      />
    </Card>
  );
}

import type { ComponentChildren, VNode } from 'preact';
import { servesTenant } from '../../../broker/config/bridge-tenants.js';
import { sinkKindOf } from '../../../broker/config/bridge-urls.js';
import { duration } from '../../../common/base/duration.js';
import { BRIDGE_ID_PREFIX, type Leftover } from '../../../common/contract/bridges.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import type { ItemOf } from '../../api/calls.js';
import { useLoad } from '../loading.js';
import { call } from '../requests.js';
import { useSession } from '../session.js';
import { CAPTIONS } from '../values/definition-labels.js';
import { count, plural, size, visible } from '../values/format.js';
import { FilesOnly, useDefinitions, useFields } from '../widgets/definitions.js';
import { Dialog, Select, type Values } from '../widgets/forms.js';
import {
  Await,
  Badge,
  Card,
  ClientLink,
  EmptyCard,
  Facts,
  Heading,
  Link,
  Name,
  Notice,
  type Tone,
  When,
} from '../widgets/layout.js';
import { BridgeActions, BridgeDialog } from './bridge-form.js';
import { KeptLetters } from './dead-letters.js';

type Bridge = ItemOf<'GET /api/v1/bridges'>;
type Parts = Readonly<Record<'letters' | 'footer', ComponentChildren>>;

const QUEUE_FULL = 'outgoing, queue full';
const TONES: Readonly<Record<Bridge['state'], Tone>> = {
  connected: 'good',
  paused: 'warn',
  starting: 'plain',
  connecting: 'warn',
  disconnected: 'bad',
  unassigned: 'bad',
};

function ReadOnly(): VNode {
  return (
    <footer class="muted">
      <Badge tone="plain">read-only</Badge> A configuration file defines this bridge.
    </footer>
  );
}

export function BridgesPage(): VNode {
  const { tenant } = useSession();
  const loaded = useLoad('GET /api/v1/bridges', { tenant });
  const letters = useLoad('GET /api/v1/dead-letters', { tenant }).data?.items;
  const definitions = useDefinitions();
  const fields = useFields(definitions)?.bridge;
  const { bridges = [], isEnabled } = definitions.data ?? {};
  const broken = bridges.filter(({ problem }) => problem !== undefined);
  const footerOf = (name: string) => {
    const bridge = bridges.find(one => one.name === name);
    return bridge?.source === 'file' ? (
      <ReadOnly />
    ) : (
      bridge && fields && <BridgeActions fields={fields} bridge={bridge} />
    );
  };
  return (
    <>
      <Heading
        title="Bridges"
        about="A bridge passes messages to and from another broker, or writes them to Kafka, PostgreSQL or HTTP."
      >
        {fields && <BridgeDialog fields={fields} />}
      </Heading>
      {isEnabled === false && <FilesOnly />}
      {broken.map(({ name, problem }) => (
        <Card key={name} title={name} aside={<Badge tone="bad">not applied</Badge>}>
          <Notice tone="bad">{visible(problem!)}</Notice>
          {footerOf(name)}
        </Card>
      ))}
      <Await loaded={loaded}>
        {({ items, leftovers = [] }) =>
          items.length + leftovers.length === 0 ? (
            <EmptyCard title="There are no bridges">
              An administrator adds them here, or in the section <code>bridges</code> of the configuration.
            </EmptyCard>
          ) : (
            <div class="columns">
              {items.map(bridge => (
                <BridgeCard
                  key={bridge.name}
                  bridge={bridge}
                  letters={<KeptLetters tenant={bridge.tenant} source={bridge.name} all={letters} />}
                  footer={footerOf(bridge.name)}
                />
              ))}
              {leftovers.map(one => (
                <LeftoverCard key={`${one.tenant}/${one.name}`} leftover={one} bridges={items} />
              ))}
            </div>
          )
        }
      </Await>
    </>
  );
}

/** Returns the numbers of a bridge's dropped messages, each with its direction and reason in words. Dead letters are kept. */
export function dropsOf(bridge: Bridge): (readonly [reason: string, messages: number])[] {
  const flow = (direction: string, { dropped }: Bridge['in']) =>
    Object.entries({ ...dropped, dead_letter: 0 }).map(
      ([reason, messages]) => [`${direction}, ${reason.replace('_', ' ')}`, messages] as const,
    );
  return [
    [QUEUE_FULL, bridge.backlog?.dropped ?? 0] as const,
    ...flow('outgoing', bridge.out),
    ...flow('incoming', bridge.in),
  ].filter(([, messages]) => messages > 0);
}

function topicLine({
  filter,
  direction,
  qos,
  localPrefix,
  remotePrefix,
}: NonNullable<Bridge['topics']>[number]): VNode {
  return (
    <div key={[direction, filter, localPrefix, remotePrefix].join()}>
      <Name text={filter} />{' '}
      <span class="muted">
        {direction}, QoS {qos}
        {localPrefix && (
          <>
            , prefix here <Name text={localPrefix} />
          </>
        )}
        {remotePrefix && (
          <>
            , prefix there <Name text={remotePrefix} />
          </>
        )}
      </span>
    </div>
  );
}

function Troubles({ bridge }: { readonly bridge: Bridge }) {
  const { name, state, problem, remedy, rejectionLagMs, missingBirths, stuck } = bridge;
  return (
    <>
      {problem && (
        <Notice tone={state === 'connected' ? 'warn' : 'bad'}>
          {visible(problem)}
          {remedy && <div>{visible(remedy)}</div>}
        </Notice>
      )}
      {stuck && (
        <Notice tone="bad">
          The topic <Name text={stuck.topic} /> waits, because its oldest message keeps failing:{' '}
          {visible(stuck.reason)}. If that message is at fault, move it to the dead letters with{' '}
          <code>shoalmq bridges skip {name}</code>.
        </Notice>
      )}
      {missingBirths !== undefined && missingBirths.count > 0 && (
        <Notice tone="warn">
          The sink writes values without names or types, because it has no valid birth of{' '}
          {plural(missingBirths.count, 'edge node')}: <Name text={missingBirths.edgeNodes.join(', ')} />. Ask
          for one with <code>shoalmq rebirth GROUP/EDGE_NODE</code>.
        </Notice>
      )}
      {rejectionLagMs !== undefined && (
        <Notice tone="warn">
          The sink is {duration(rejectionLagMs)} behind, because its target rejects records.
        </Notice>
      )}
    </>
  );
}

function BridgeCard(props: Parts & { readonly bridge: Bridge }) {
  const { bridge, letters, footer } = props;
  const { name, state, backlog } = bridge;
  // Only the backlog and the dead letters of a sink for all tenants are counted for each tenant.
  const isPart = useSession().tenant !== undefined && bridge.tenant === ALL_TENANTS;
  const drops = dropsOf(bridge)
    .filter(([reason]) => !isPart || reason === QUEUE_FULL)
    .map(([reason, messages]) => (
      <div key={reason} class="bad text">
        {count(messages)} {reason}
      </div>
    ));
  return (
    <Card title={name} aside={<Badge tone={TONES[state]}>{state}</Badge>}>
      <Troubles bridge={bridge} />
      <Facts
        facts={{
          Target: <Name text={bridge.url} />,
          'Client id': bridge.clientId && <Name text={bridge.clientId} />,
          Topics: bridge.topics?.map(topicLine),
          Tenant: bridge.tenant === ALL_TENANTS ? 'All tenants' : <Name text={bridge.tenant} />,
          Node: bridge.durable === false ? 'all, without a stored queue' : bridge.node,
          'In this state since': <When atMs={bridge.sinceMs} />,
          'Counting began': bridge.startedAtMs === undefined ? undefined : <When atMs={bridge.startedAtMs} />,
          Sent: isPart ? (
            <Link to="bridges" params={{ tenant: undefined }}>
              counted only for all tenants
            </Link>
          ) : (
            plural(bridge.out.forwarded, 'message')
          ),
          Received: sinkKindOf(bridge.url) ? undefined : plural(bridge.in.forwarded, 'message'),
          Backlog: backlog ? `${plural(backlog.messages, 'message')}, ${size(backlog.bytes)}` : 'unknown',
          'Given up': isPart
            ? undefined
            : plural(bridge.in.dropped.dead_letter + bridge.out.dropped.dead_letter, 'message'),
          'Dead letters': letters,
          Dropped:
            drops.length > 0
              ? drops
              : isPart
                ? "none from this tenant's queue"
                : 'none since the counting began',
        }}
      />
      {bridge.version === '3.1.1' && <p class="muted">{CAPTIONS.version!.hint}</p>}
      {footer}
    </Card>
  );
}

function LeftoverCard(props: { readonly leftover: Leftover; readonly bridges: readonly Bridge[] }): VNode {
  const { tenant, name, backlog } = props.leftover;
  const { mayChange, caller } = useSession();
  const sinks = props.bridges.filter(one => servesTenant(one, tenant) && sinkKindOf(one.url));
  const handOver = async ({ to = '' }: Values, before = 0): Promise<string> => {
    const step = await call('POST /api/v1/bridges/:name/hand-over', { name, tenant, body: { to } });
    if (!step.isDone) return handOver({ to }, before + step.count);
    return `Handed ${plural(before + step.count, 'message')} to ${to}.`;
  };
  return (
    <Card title={name} aside={<Badge tone="warn">removed</Badge>}>
      <Notice tone="warn">
        No bridge reads this backlog, and it goes on collecting. Hand it to a sink, or end its session.
      </Notice>
      <Facts
        facts={{
          Tenant: <Name text={tenant} />,
          Backlog: `${plural(backlog.messages, 'message')}, ${size(backlog.bytes)}`,
          Session: <ClientLink clientId={BRIDGE_ID_PREFIX + name} tenant={tenant} />,
        }}
      />
      {mayChange && caller.tenant === undefined && sinks.length > 0 && (
        <div class="row">
          <Dialog
            action="Hand over"
            title={`Hand the backlog of ${name} over?`}
            tenant={tenant}
            onSubmit={values => handOver(values)}
          >
            <Select label="To the sink" name="to" options={sinks.map(one => [one.name, one.name] as const)} />
          </Dialog>
        </div>
      )}
    </Card>
  );
}

import type { VNode } from 'preact';
import { duration } from '../../../common/base/duration.js';
import { NO_VERSION } from '../../../common/base/no-version.js';
import { workerRightsText } from '../../../common/clients/words.js';
import type { ItemOf } from '../../api/calls.js';
import { blockingKeyText, declarationOf, unwantedRemedy } from '../../ops/queues/settings.js';
import { useLoad } from '../loading.js';
import { ConflictError, call } from '../requests.js';
import { useSession } from '../session.js';
import { amountOf } from '../values/amounts.js';
import { FieldError } from '../values/field-errors.js';
import { count, plural, size, visible } from '../values/format.js';
import { SettingChange } from '../widgets/deletion.js';
import { Amount, Dialog, Input, Select, type Values } from '../widgets/forms.js';
import {
  Await,
  Badge,
  Card,
  EmptyCard,
  Facts,
  Heading,
  Link,
  Name,
  Notice,
  type Tone,
  When,
} from '../widgets/layout.js';
import { TenantSelect } from '../widgets/tenant-choice.js';
import { KeptLetters } from './dead-letters.js';

type Queue = ItemOf<'GET /api/v1/queues'>;

const TONES: Readonly<Record<Queue['state'], Tone>> = {
  running: 'good',
  starting: 'plain',
  unavailable: 'bad',
  unassigned: 'bad',
};

const ORDERS: Readonly<Record<Queue['order'], string>> = {
  none: 'not kept',
  publisher: 'kept for each publisher',
  topic: 'kept for each topic',
};

export function QueuesPage(): VNode {
  const { tenant, mayChange } = useSession();
  const loaded = useLoad('GET /api/v1/queues', { tenant });
  const letters = useLoad('GET /api/v1/dead-letters', { tenant }).data?.items;
  return (
    <>
      <Heading title="Queues" about="A queue keeps each job until one of its workers has acknowledged it.">
        {mayChange && <NewQueue tenant={tenant} />}
      </Heading>
      <Await loaded={loaded}>
        {({ items }) =>
          items.length === 0 ? (
            <EmptyCard title="There are no queues">
              An administrator can add one here, or in the section <code>queues</code> of the configuration.
            </EmptyCard>
          ) : (
            <div class="columns">
              {items.map(queue => (
                <QueueCard
                  key={`${queue.tenant}/${queue.name}`}
                  queue={queue}
                  letters={<KeptLetters tenant={queue.tenant} source={`queue/${queue.name}`} all={letters} />}
                />
              ))}
            </div>
          )
        }
      </Await>
    </>
  );
}

function limitsText({ messagesMax, bytesMax, ageSecondsMax }: Queue): string {
  const limits = [
    messagesMax && plural(messagesMax, 'job'),
    bytesMax ? size(bytesMax) : 'a share of the disk',
    ageSecondsMax && duration(ageSecondsMax * 1_000),
  ];
  return limits.filter(Boolean).join(', ');
}

function QueueCard({ queue, letters }: { readonly queue: Queue; readonly letters: VNode }): VNode {
  const { name, tenant, state, problem, depth, oldest, blockingKey, counts } = queue;
  const { mayChange } = useSession();
  return (
    <Card title={name} aside={<Badge tone={TONES[state]}>{state}</Badge>}>
      {problem && <Notice tone="bad">{visible(problem)}</Notice>}
      {queue.workerProblem === 'failing' && <Notice tone="bad">The workers fail every job.</Notice>}
      {queue.workerProblem === 'absent' && (
        <Notice tone="warn">
          Jobs wait, and no worker is connected. Where access rules apply, {visible(workerRightsText(queue))}.
        </Notice>
      )}
      {oldest?.isUnwanted && (
        <Notice tone="warn">No member can take the oldest job. {visible(unwantedRemedy(queue))}</Notice>
      )}
      {blockingKey && (
        <Notice tone="warn">In this queue, {visible(blockingKeyText(queue.order, blockingKey))}.</Notice>
      )}
      <Facts
        facts={{
          Filter: <Name text={queue.filter} />,
          'Workers subscribe to': <Name text={`$share/${name}/${queue.filter}`} />,
          'Order of jobs': ORDERS[queue.order],
          Tenant: <Name text={tenant} />,
          Node: queue.node,
          Depth: depth ? (
            <Link to="client" params={{ id: `$bridge/queue/${name}`, of: tenant }}>
              {plural(depth.messages, 'job')}, {size(depth.bytes)}
            </Link>
          ) : (
            'unknown'
          ),
          'Oldest job': oldest ? (
            <>
              <Name text={oldest.topic} />, <When atMs={oldest.publishedAtMs} />
            </>
          ) : (
            'none'
          ),
          Members: `${count(queue.members)}, with ${plural(queue.inflight, 'job')} in flight`,
          Acknowledged: count(counts.acknowledged),
          'Failed attempts': count(counts.failedAttempts),
          'Given up': (
            <>
              {count(counts.deadLettered)} to <Name text={queue.deadLetterTopic} />
            </>
          ),
          'Dead letters': letters,
          'Refused while full': depth && count(depth.dropped),
          Limits: limitsText(queue),
          Attempts: `${count(queue.attemptsMax)} of ${duration(queue.ackTimeoutSeconds * 1_000)} each`,
        }}
      />
      {mayChange && queue.source === 'api' && <QueueActions queue={queue} />}
    </Card>
  );
}

function QueueActions({ queue }: { readonly queue: Queue }): VNode {
  const { name, tenant } = queue;
  const edit = async (values: Values, ifMatch: string | undefined) => {
    const body = { ...declarationOf(queue), ...settingsOf(values) };
    await call('PUT /api/v1/queues/:name', { name, tenant, body, ifMatch });
    return `The queue ${name} was changed.`;
  };
  return (
    <div class="row">
      <Dialog
        action="Change"
        title="Change this queue"
        tenant={tenant}
        version={queue.version}
        onSubmit={edit}
      >
        <Settings queue={queue} />
      </Dialog>
      <SettingChange
        action="Delete"
        title={`Delete the queue ${name}?`}
        tenant={tenant}
        version={queue.version}
        route="DELETE /api/v1/queues/:name"
        input={{ name, tenant }}
        onDone={() => `The queue ${name} was deleted.`}
      />
    </div>
  );
}

function NewQueue(props: { readonly tenant: string | undefined }): VNode {
  const add = async ({ tenant, name = '', filter = '', ...values }: Values) => {
    const body = { filter, ...settingsOf(values) };
    await call('PUT /api/v1/queues/:name', { name, tenant, body, ifMatch: NO_VERSION }).catch(error => {
      throw error instanceof ConflictError
        ? new FieldError('name', `The queue ${name} exists already.`)
        : error;
    });
    return `Workers can now subscribe to $share/${name}/${filter}. Where access rules apply, ${workerRightsText({ name, filter })}.`;
  };
  return (
    <Dialog action="Add queue" title="New queue" onSubmit={add} isPrimary>
      <TenantSelect value={props.tenant ?? 'default'} />
      <Input label="Name" name="name" required />
      <Input label="Topic filter" name="filter" required />
      <Settings />
    </Dialog>
  );
}

function Settings({ queue }: { readonly queue?: Queue }): VNode {
  const { order = 'none', attemptsMax = 5, ackTimeoutSeconds = 30, inflightMax } = queue ?? {};
  return (
    <>
      <Select label="Order of jobs" name="order" value={order} options={ORDERS} />
      <Amount label="Attempts per job" name="attemptsMax" value={attemptsMax} min={1} required />
      <Amount
        label="Time for an acknowledgement"
        name="ackTimeoutSeconds"
        value={ackTimeoutSeconds}
        min={1}
        required
      />
      <Amount
        label="Jobs in flight per worker"
        name="inflightMax"
        value={inflightMax}
        min={1}
        placeholder="automatic"
      />
    </>
  );
}

function settingsOf(values: Values) {
  return {
    order: values.order as Queue['order'],
    attemptsMax: amountOf(values, 'attemptsMax'),
    ackTimeoutSeconds: amountOf(values, 'ackTimeoutSeconds'),
    inflightMax: amountOf(values, 'inflightMax'),
  };
}

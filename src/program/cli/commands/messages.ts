import { type Command, InvalidArgumentError, Option } from 'commander';
import { countItems, deleteInSteps, type InputOf } from '../../../admin/api/calls.js';
import { clean } from '../../../admin/control/finding.js';
import { amountText } from '../../../common/base/units.js';
import { type MessageView, PUBLISH_BODY_BYTES_MAX } from '../../../common/clients/clients.js';
import { counted } from '../../../common/clients/words.js';
import { durationSeconds, readAll, secondCount } from '../arguments.js';
import { confirmDeletion, DRY_RUN, printDryRun } from '../consent.js';
import { withCount } from '../counting.js';
import { print, warnOfNewTenant } from '../node-requests.js';
import { delayedText, payloadText, retainedText } from '../tables/clients.js';
import { type PageOptions, printResult, type TenantOptions, TenantRequests } from '../tenant-requests.js';

/** Defines the commands `shoalmq publish`, `shoalmq request`, `shoalmq retained` and `shoalmq delayed`. */

const PUBLISH_HELP = `
The message is published in the broker's name, so no ACL applies. The command ends when a client would have got its acknowledgement.

  $ shoalmq publish home/kitchen/light on
  $ shoalmq publish config/mode eco --qos 1 --retain
  $ shoalmq publish '$delayed/600/home/kitchen/light' off # in ten minutes
  $ shoalmq publish firmware/latest - <image.bin          # the payload from standard input, byte for byte
  $ shoalmq publish jobs '{"id":7}' --content-type application/json --property origin=cron --expiry 60`;

const REQUEST_HELP = `
A device of MQTT 5 publishes its response to the request's Response Topic, below shoalmq/responses/, and copies the
Correlation Data. For MQTT 3, name the topic on which it responds. The command prints the response's payload.

After a time-out, the device may have obeyed all the same. At QoS 1 and 2, MQTT also repeats a delivery that the
device has not acknowledged, however late it returns. docs/delayed.md has the details.

  $ shoalmq request devices/lamp/get state
  $ shoalmq request devices/lamp/get state --timeout 30s --json
  $ shoalmq request cmnd/plug/POWER --response-topic stat/plug/RESULT
  $ shoalmq request meter/rpc '{"method":"read"}' --response-topic meter/result --correlation-field id`;

const RETAINED_HELP = `
Quote a filter, because # begins a comment in a shell. No wildcard matches a first level that begins with $.

  $ shoalmq retained list
  $ shoalmq retained list 'home/+/temperature'
  $ shoalmq retained get config/mode                      # the payload, byte for byte
  $ shoalmq retained delete config/mode                   # subscribers are not told
  $ shoalmq retained delete 'test/#' --dry-run            # only counts
  $ shoalmq retained delete 'test/#' --yes
  $ shoalmq retained list --older-than 30d                # the topics that nobody has set for 30 days
  $ shoalmq retained delete 'sensors/#' --older-than 30d  # counts them, and asks

An old message may still be in use, such as a setting or the status of a device that has stayed connected.`;

const OLDER_THAN = [
  '--older-than <age>',
  'only those that are older, such as 12h or 30d',
  ageSeconds,
] as const;

const DELAYED_HELP = `
A message for $delayed/SECONDS/TOPIC waits in the cluster, and is then published to TOPIC. A filter concerns TOPIC.

  $ shoalmq delayed list
  $ shoalmq delayed list 'home/#'
  $ shoalmq delayed get ID                                # the payload, byte for byte
  $ shoalmq delayed delete ID
  $ shoalmq delayed delete --filter 'test/#' --yes`;

/** Base64 needs four bytes for three, and the rest of the request needs some too. */
const PAYLOAD_BYTES_MAX = (PUBLISH_BODY_BYTES_MAX * 3) / 4 - 65_536;

interface PublishOptions extends TenantOptions {
  readonly qos: string;
  readonly retain?: true;
  readonly expiry?: number;
  readonly contentType?: string;
  readonly responseTopic?: string;
  readonly correlationData?: string;
  readonly property?: readonly (readonly [string, string])[];
}

interface RequestOptions extends Omit<PublishOptions, 'retain' | 'expiry' | 'correlationData'> {
  readonly timeout: number;
  readonly correlationField?: string;
  readonly requireCorrelationData?: true;
  readonly ignoreRetained?: true;
}

interface Deletion {
  readonly messages?: string;
  readonly count: () => Promise<number>;
  readonly step: Parameters<typeof deleteInSteps>[0];
}

interface AgeOption {
  readonly olderThan?: number;
}

export function addMessageCommands(program: Command): void {
  const requests = new TenantRequests(PUBLISH_HELP, '"shoalmq publish --help" has examples.');
  requests
    .command(
      program,
      'publish <topic> <payload>',
      'publish a message; - reads the payload from standard input',
    )
    .addOption(new Option('-q, --qos <qos>', 'quality of service').choices(['0', '1', '2']).default('0'))
    .option('-r, --retain', 'keep it for later subscribers')
    .option('--expiry <seconds>', 'Message Expiry Interval, such as 90 or 1h', secondCount)
    .option('--content-type <type>', 'Content Type')
    .option('--response-topic <topic>', 'Response Topic')
    .option('--correlation-data <text>', 'Correlation Data')
    .option('--property <name=value>', 'a User Property; can be repeated', addProperty)
    .action((topic: string, payload: string, options: PublishOptions) =>
      publish(requests, topic, payload, options),
    );
  addRequest(program);
  addRetained(program);
  addDelayed(program);
}

function addProperty(entry: string, all: readonly string[][] = []): string[][] {
  const at = entry.indexOf('=');
  if (at < 0) throw new InvalidArgumentError('It takes NAME=VALUE.');
  return [...all, [entry.slice(0, at), entry.slice(at + 1)]];
}

/** Refuses `6m`, by which an operator who means months would delete nearly everything. */
function ageSeconds(words: string): number {
  if (/m\s*$/i.test(words)) throw new InvalidArgumentError('Write minutes as 6min, and months as 180d.');
  return durationSeconds(words);
}

async function publish(
  requests: TenantRequests,
  topic: string,
  payload: string,
  options: PublishOptions,
): Promise<void> {
  const { qos, retain, contentType, responseTopic, correlationData } = options;
  await warnOfNewTenant(options);
  const bytes = await readPayload(payload);
  const properties = {
    contentType,
    responseTopic,
    messageExpiryInterval: options.expiry,
    correlationDataBase64: correlationData && Buffer.from(correlationData).toString('base64'),
    userProperties: options.property,
  };
  const body = { topic, payloadBase64: bytes.toString('base64'), qos: Number(qos), retain, properties };
  const response = await requests.request(options, 'POST /api/v1/publish', { body });
  if (response.result === 'delayed') return printResult(options, response, () => 'stored until it is due');
  const retained =
    bytes.length === 0 ? 'published, and the retained message is deleted' : 'published and retained';
  const unheard = response.result === 'no-subscribers' ? '; no client receives it now' : '';
  printResult(options, response, () => (retain ? retained : 'published') + unheard);
}

async function readPayload(argument: string): Promise<Buffer> {
  return argument === '-' ? readAll(process.stdin, PAYLOAD_BYTES_MAX) : Buffer.from(argument);
}

function addRequest(program: Command): void {
  const requests = new TenantRequests(
    REQUEST_HELP,
    '"shoalmq trace CLIENT_ID" shows what a device gets and sends, and --help has examples.',
  );
  requests
    .command(
      program,
      'request <topic> [payload]',
      'ask a device, and print its response; - reads the payload from standard input',
    )
    .option('--timeout <seconds>', 'how long to wait, up to 60s; then the request expires', secondCount, 10)
    .option('--response-topic <topic>', 'the topic on which the device responds')
    .option(
      '--correlation-field <name>',
      'a JSON field that the device copies; it is added if the payload lacks it',
    )
    .option('--require-correlation-data', 'ignore messages on the response topic that lack Correlation Data')
    .option('--ignore-retained', 'ignore messages with the retain flag, such as a periodic status')
    .addOption(new Option('-q, --qos <qos>', 'quality of service').choices(['0', '1', '2']).default('0'))
    .option('--content-type <type>', 'Content Type')
    .option('--property <name=value>', 'a User Property; can be repeated', addProperty)
    .action(async (topic: string, payload: string | undefined, options: RequestOptions) => {
      const { timeout, responseTopic, correlationField, requireCorrelationData, contentType } = options;
      await warnOfNewTenant(options);
      const body = {
        topic,
        payloadBase64: (await readPayload(payload ?? '')).toString('base64'),
        qos: Number(options.qos),
        timeoutSeconds: timeout,
        responseTopic,
        correlationField,
        requireCorrelationData,
        ignoreRetained: options.ignoreRetained,
        properties: { contentType, userProperties: options.property },
      };
      printPayload(
        options,
        await requests.request(options, 'POST /api/v1/request', { body }, timeout * 1_000),
      );
    });
}

function addRetained(program: Command): void {
  const requests = new TenantRequests(RETAINED_HELP, '"shoalmq retained list" shows the retained topics.');
  const retained = requests.group(program, 'retained', 'list, read and delete retained messages');
  requests
    .listCommand(retained, 'list [filter]', 'list the retained messages, or those that match a filter')
    .option(...OLDER_THAN)
    .action(async (filter: string | undefined, options: PageOptions & AgeOption) => {
      const olderThanSeconds = options.olderThan;
      const page = await (olderThanSeconds === undefined
        ? requests.list(options, 'GET /api/v1/retained', { filter })
        : requests.list(options, 'GET /api/v1/retained/stale', { filter, olderThanSeconds }));
      printResult(options, page, retainedText);
    });
  requests
    .command(retained, 'get <topic>', 'print the payload of a retained message')
    .action(async (topic: string, options: TenantOptions) =>
      printPayload(options, await requests.request(options, 'GET /api/v1/retained/message', { topic })),
    );
  requests
    .command(
      retained,
      'delete <filter>',
      'delete the retained message of a topic, or all that match a filter',
    )
    .option('-y, --yes', 'do not ask before deleting by a wildcard')
    .option(...DRY_RUN)
    .option(...OLDER_THAN)
    .action(async (filter: string, options: TenantOptions & AgeOption) =>
      deleteMessages('retained', filter, options, await retainedDeletion(requests, filter, options)),
    );
}

/** An age is fixed as a time first, so that the deletion takes no message that was too young for the count. */
async function retainedDeletion(
  requests: TenantRequests,
  filter: string,
  options: TenantOptions & AgeOption,
) {
  const olderThanSeconds = options.olderThan;
  if (olderThanSeconds === undefined)
    return {
      count: () => countMessages(requests, 'retained', filter, options),
      step: (cursor: string) => requests.request(options, 'DELETE /api/v1/retained', { filter, cursor }),
    };
  const list = (query: InputOf<'GET /api/v1/retained/stale'>) =>
    requests.request(options, 'GET /api/v1/retained/stale', { ...query, filter, payloadBytesMax: 0 });
  const { publishedBeforeMs } = await list({ olderThanSeconds, limit: 1 });
  return {
    messages: `retained messages older than ${amountText(olderThanSeconds, 'seconds')}`,
    count: () =>
      withCount('counted', 'retained message', onCount =>
        countItems(page => list({ ...page, publishedBeforeMs }), onCount),
      ),
    step: (cursor: string) =>
      requests.request(options, 'DELETE /api/v1/retained/stale', { filter, publishedBeforeMs, cursor }),
  };
}

function addDelayed(program: Command): void {
  const requests = new TenantRequests(DELAYED_HELP, '"shoalmq delayed list" shows the ids.');
  const delayed = requests.group(program, 'delayed', 'list, read and delete delayed messages');
  requests
    .listCommand(delayed, 'list [filter]', 'list the delayed messages, or those that match a filter')
    .action(async (filter: string | undefined, options: PageOptions) =>
      printResult(options, await requests.list(options, 'GET /api/v1/delayed', { filter }), delayedText),
    );
  requests
    .command(delayed, 'get <id>', 'print the payload of a delayed message')
    .action(async (id: string, options: TenantOptions) =>
      printPayload(options, await requests.request(options, 'GET /api/v1/delayed/:id', { id })),
    );
  const deleting = requests.command(
    delayed,
    'delete [id]',
    'delete a delayed message, or all that match a filter',
  );
  deleting
    .option('--filter <filter>', 'a topic or a topic filter, in place of the id')
    .option('-y, --yes', 'do not ask before deleting by a wildcard')
    .option(...DRY_RUN)
    .action(async (id: string | undefined, options: TenantOptions & { readonly filter?: string }) => {
      const { filter } = options;
      if ((id === undefined) === (filter === undefined))
        deleting.error('error: give either an id or --filter');
      if (filter === undefined)
        return deleteMessages('delayed', '', options, {
          count: () => requests.request(options, 'GET /api/v1/delayed/:id', { id: id! }).then(() => 1),
          step: () => requests.request(options, 'DELETE /api/v1/delayed/:id', { id: id! }),
        });
      await deleteMessages('delayed', filter, options, {
        count: () => countMessages(requests, 'delayed', filter, options),
        step: cursor => requests.request(options, 'DELETE /api/v1/delayed', { filter, cursor }),
      });
    });
}

export function printPayload(options: TenantOptions, message: MessageView): void {
  if (options.json) print(JSON.stringify(message));
  // Any client may have chosen the payload, so a terminal gets no control characters from it.
  else if (process.stdout.isTTY) print(payloadText(message));
  else process.stdout.write(Buffer.from(message.payloadBase64, 'base64'));
}

function countMessages(
  requests: TenantRequests,
  kind: 'retained' | 'delayed',
  filter: string,
  options: TenantOptions,
): Promise<number> {
  return withCount('counted', `${kind} message`, onCount =>
    countItems(
      page => requests.request(options, `GET /api/v1/${kind}`, { ...page, filter, payloadBytesMax: 0 }),
      onCount,
    ),
  );
}

/** Asks before a filter with a wildcard deletes anything. */
async function deleteMessages(
  kind: 'retained' | 'delayed',
  filter: string,
  options: TenantOptions,
  { messages = `${kind} messages`, count, step }: Deletion,
): Promise<void> {
  if (options.dryRun) return printDryRun(options, { [`${kind}Messages`]: await count() });
  if (/[+#]/.test(filter))
    await confirmDeletion(`this deletes all ${messages} that match ${clean(filter)}`, options, count);
  const deleted = await withCount('deleted', `${kind} message`, onCount => deleteInSteps(step, onCount));
  printResult(options, { deleted }, () => `deleted ${counted(deleted, `${kind} message`)}`);
}

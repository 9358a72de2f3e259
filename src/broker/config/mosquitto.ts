import { WIDER_LIMITS } from './imported-limits.js';
import { FOREVER_SECONDS } from './limits.js';
import { translateBridges } from './mosquitto-bridges.js';
import {
  type Directive,
  firstWord,
  flagOf,
  integerOf,
  type Listener,
  lastOf,
  type MosquittoConf,
  secondsOf,
  wordOf,
} from './mosquitto-conf.js';
import type { DynamicSecurity } from './mosquitto-dynsec.js';
import { type AccessFiles, translateListeners } from './mosquitto-listeners.js';
import { QUEUE_OPTIONS, translateQueues } from './mosquitto-queues.js';

/**
 * Maps a parsed mosquitto.conf (mosquitto-conf.ts) to configuration keys. A default of mosquitto that differs noticeably
 * from ours is set explicitly.
 *
 * The result never admits a client, or grants a right, that mosquitto refused. A setting without an equivalent gets the
 * stricter reading and is reported as a problem; mosquitto-listeners.ts has the rules.
 */
export interface Translation {
  /** The values by dotted key. */
  readonly settings: Map<string, unknown>;
  /** The differences that need the operator's decision, because some clients or messages are no longer served. */
  readonly problems: string[];
  /** The other differences in behaviour. */
  readonly notes: string[];
  /** The users and rules to store, if a listener has the dynamic security plugin. */
  dynamicSecurity?: DynamicSecurity;
}

/** The machine on which the import runs. */
export interface Machine {
  readonly memoryBytes: number;
  /** The address of each network interface, by its name. */
  readonly interfaces: ReadonlyMap<string, string>;
}

const PACKET_BYTES_MIN = 128;
const PACKET_BYTES_MAX = 268_435_460;
/** mosquitto's `message_size_limit` counts only the payload, so the packet gets this space for topic and properties. */
const HEADER_BYTES = 65_536;
/** mosquitto's default of `max_inflight_messages`. With a wider window, a slow device waits long for each response. */
const INFLIGHT_DEFAULT = 20;

const OTHER_DIFFERENCES =
  'wills, IPv6, topics under $delayed/ and a few limits differ: see docs/migrate.md#differences-from-mosquitto';

type Conversion = readonly [key: string, value: (line: Directive) => number | boolean];

/** The options that map to a single key. If two of them set the same key, the lower value applies. */
const KEYS: ReadonlyMap<string, Conversion> = new Map<string, Conversion>([
  ['global_max_connections', ['limits.connectionsMax', line => limit(line, 100_000_000)]],
  ['max_inflight_messages', ['limits.inflightOutboundMax', line => limit(line, 65_535)]],
  ['max_keepalive', ['limits.keepAliveSecondsMax', line => limit(line, 65_535)]],
  ['max_packet_size', ['limits.packetBytesMax', line => limit(line, PACKET_BYTES_MAX, PACKET_BYTES_MIN)]],
  [
    'message_size_limit',
    ['limits.packetBytesMax', line => limit(line, PACKET_BYTES_MAX - HEADER_BYTES) + HEADER_BYTES],
  ],
  [
    'persistent_client_expiration',
    ['limits.sessionExpirySecondsMax', line => secondsOf(line) || FOREVER_SECONDS],
  ],
  ['queue_qos0_messages', ['features.queueQos0', flagOf]],
  ['retain_available', ['features.retain', flagOf]],
  ['sys_interval', ['sys.intervalSeconds', line => Math.min(3600, integerOf(line))]],
]);

/** The options that need no note: they are handled elsewhere, always hold here, or concern mosquitto's internals. */
const NEEDLESS: ReadonlySet<string> = new Set(
  (
    'allow_duplicate_messages auth_plugin_deny_special_chars autosave_interval autosave_on_changes check_retain_source ' +
    'connection_messages log_timestamp log_timestamp_format log_type packet_buffer_size persistence persistence_file ' +
    'persistence_location retry_interval set_tcp_nodelay store_clean_interval websockets_headers_size ' +
    'websockets_log_level'
  ).split(' '),
);

/** The options that decide nothing about access and have no exact equivalent, each with the behaviour here. */
const NOTES: ReadonlyMap<string, string> = new Map([
  ['auto_id_prefix', 'has no match: assigned client ids begin with shoal-'],
  ['enable_control_api', 'has no match: use the commands of shoalmq'],
  ['global_max_clients', 'has no match: limits.connectionsMax counts only connected clients'],
  ['log_dest', 'has no match: the log goes to standard error, and the service manager can send it on'],
  ['log_facility', 'has no match: the log goes to standard error'],
  ['max_inflight_bytes', 'has no match: see limits.inflightOutboundMax'],
  ['max_keepalive', 'binds only MQTT 5 clients here: an MQTT 3 client keeps the keep-alive that it asks for'],
  ['memory_limit', 'has no match: memory is bounded by limits.*'],
  ['message_size_limit', 'becomes a limit for the whole packet, with 64 KiB more for topic and properties'],
  ['pid_file', 'has no match: the service manager knows the process'],
  ['retain_expiry_interval', 'has no match: expired retained messages are removed without a setting'],
  ['upgrade_outgoing_qos', 'has no match: a message never has a higher QoS than it was published with'],
  ['user', 'has no match: start the broker as that user'],
]);

/** Translates a mosquitto.conf. */
export function translate(conf: MosquittoConf, files: AccessFiles, machine: Machine): Translation {
  const result: Translation = { settings: new Map(), problems: [], notes: [] };
  const { settings, problems, notes } = result;
  const obstacles = [...conf.doubts, ...conf.general.flatMap(obstaclesOf)];
  problems.push(...obstacles);
  const listeners = conf.listeners.map(listener => withAddress(listener, machine, notes));
  translateListeners(listeners, obstacles.length > 0, files, result);
  settings.set('auth.deniedWills', 'drop');
  for (const [key, value] of Object.entries(WIDER_LIMITS)) settings.set(`limits.${key}`, value);
  for (const [name, [key, convert]] of KEYS) {
    const line = lastOf(conf.general, name);
    if (line === undefined) continue;
    const [value, known] = [convert(line), settings.get(key)];
    settings.set(key, typeof known === 'number' ? Math.min(known, Number(value)) : value);
  }
  if (!settings.has('limits.inflightOutboundMax'))
    settings.set('limits.inflightOutboundMax', INFLIGHT_DEFAULT);
  const level = logLevelOf(conf.general);
  if (level !== undefined) settings.set('log.level', level);
  for (const { name, source } of conf.general)
    if (NOTES.has(name)) notes.push(`${source}: ${name} ${NOTES.get(name)}`);
  for (const line of conf.unattached) {
    if (line.name === 'max_connections' && integerOf(line) < 0) continue;
    problems.push(
      `${line.source}: ${line.name} is left out, because no listener line precedes it; mosquitto may have applied it to port 1883`,
    );
  }
  translateBridges(conf.bridges, obstacles.length > 0, result);
  if (!settings.has('limits.packetBytesMax')) {
    const bytes = packetBytesFor(machine);
    settings.set('limits.packetBytesMax', bytes);
    notes.push(
      `packets may have ${Math.floor(bytes / 2 ** 20)} MiB, a hundredth of this machine's memory: lower limits.packetBytesMax for a smaller machine`,
    );
  }
  translateQueues(conf.general, result);
  notes.push(OTHER_DIFFERENCES);
  return result;
}

/** mosquitto 2.0 takes packets of any size. A node needs about 100 times its largest packet in memory (docs/sizing.md). */
function packetBytesFor({ memoryBytes }: Machine): number {
  const mebibytes = Math.max(1, Math.floor(memoryBytes / 100 / 2 ** 20));
  return Math.min(mebibytes * 2 ** 20, PACKET_BYTES_MAX);
}

/** A WebSocket listener of mosquitto may name a network interface instead of a host. */
function withAddress(listener: Listener, { interfaces }: Machine, notes: string[]): Listener {
  const address = interfaces.get(listener.address ?? '');
  if (address === undefined || wordOf(listener.options, 'protocol') !== 'websockets') return listener;
  notes.push(`${listener.source}: the interface ${listener.address} becomes its present address ${address}`);
  return { ...listener, address };
}

/** Returns the reason why a global line keeps all listeners closed, if it does. */
function obstaclesOf({ name, source }: Directive): string[] {
  if (name === 'clientid_prefixes')
    return [`${source}: clientid_prefixes has no match: auth.plugin can check client ids`];
  const isKnown = KEYS.has(name) || QUEUE_OPTIONS.includes(name) || NEEDLESS.has(name) || NOTES.has(name);
  return isKnown ? [] : [`${source}: ${name.slice(0, 40)} is not a known option, and may restrict access`];
}

/** Returns the log level for the most verbose `log_type` in the file. */
function logLevelOf(general: readonly Directive[]): string | undefined {
  const types = general.filter(({ name }) => name === 'log_type').map(firstWord);
  if (types.length === 0) return undefined;
  if (types.some(type => ['all', 'debug', 'subscribe', 'unsubscribe'].includes(type))) return 'debug';
  if (types.some(type => ['information', 'notice'].includes(type))) return 'info';
  return types.includes('warning') ? 'warn' : types.includes('error') ? 'error' : 'silent';
}

/** Parses a limit and keeps it within our bounds. In mosquitto, 0 and negative numbers mean unlimited. */
function limit(line: Directive, most: number, least = 1): number {
  const value = integerOf(line);
  return value <= 0 ? most : Math.max(least, Math.min(value, most));
}

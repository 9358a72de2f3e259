import { ShoalError } from '../base/errors.js';
import { unquoted } from '../base/written-text.js';

/**
 * The translation of a mosquitto.conf (mosquitto.conf(5) of 2.0 and 2.1): the keys that have the same effect, and a
 * note for each line without an equivalent. A default of mosquitto that differs noticeably from ours is set explicitly.
 */
export interface Translation {
  /** The values by dotted key. */
  readonly settings: ReadonlyMap<string, unknown>;
  /** The differences in behaviour, each with the line that it concerns. */
  readonly notes: readonly string[];
  /** The path of mosquitto's database, or undefined if persistence is off. */
  readonly database: string | undefined;
}

/** One line of a mosquitto.conf. */
export interface Directive {
  readonly name: string;
  readonly value: string;
  /** The line's origin, such as "mosquitto.conf line 3". */
  readonly source: string;
}

/** Files of an `include_dir`, in the order in which mosquitto reads them. */
export type ReadFolder = (folder: string) => readonly { readonly file: string; readonly text: string }[];

/** Parses the lines that are neither blank nor comments, and inserts the lines of included files in place. */
export function readDirectives(file: string, text: string, readFolder: ReadFolder): Directive[] {
  return text.split('\n').flatMap((raw, index) => {
    const line = raw.trim();
    if (line === '' || line.startsWith('#')) return [];
    const [name] = /^\S+/.exec(line)!;
    const directive = {
      name,
      value: unquoted(line.slice(name.length).trim()),
      source: `${file} line ${index + 1}`,
    };
    if (name !== 'include_dir') return [directive];
    return readFolder(directive.value).flatMap(found => readDirectives(found.file, found.text, () => []));
  });
}

type Kind = 'tcp' | 'tls' | 'ws' | 'wss';

interface ListenerLines {
  readonly port: number;
  readonly address: string | undefined;
  readonly source: string;
  readonly options: Map<string, Directive>;
}

/** The directives that map to a single key, each with the function that converts its value. */
const GLOBAL: Readonly<Record<string, readonly [key: string, value: (text: string) => unknown]>> = {
  password_file: ['auth.passwordFile', text => text],
  acl_file: ['auth.aclFile', text => text],
  max_inflight_messages: ['limits.inflightOutboundMax', text => limit(text, 65_535)],
  max_queued_messages: ['limits.queueMessagesMax', text => limit(text, 10_000_000)],
  max_queued_bytes: ['limits.queueBytesMax', text => Math.max(1024, limit(text, 64 * 1024 ** 3))],
  max_packet_size: ['limits.packetBytesMax', text => Math.max(128, limit(text, PACKET_BYTES_MAX))],
  // mosquitto limits only the payload, so the packet limit adds space for the topic and properties.
  message_size_limit: ['limits.packetBytesMax', text => limit(text, PACKET_BYTES_MAX - 65_536) + 65_536],
  max_keepalive: ['limits.keepAliveSecondsMax', text => limit(text, 65_535)],
  retain_available: ['features.retain', isTrue],
  sys_interval: ['sys.intervalSeconds', text => Math.min(3600, Number(text))],
  persistent_client_expiration: ['limits.sessionExpirySecondsMax', seconds],
  max_qos: ['limits.qosMax', Number],
  max_topic_alias: ['limits.topicAliasMax', Number],
};

const PACKET_BYTES_MAX = 268_435_460;
const FOREVER_SECONDS = 0xffff_ffff;

/**
 * The directives that need no note: they are handled elsewhere, always hold here, or concern only mosquitto's
 * internals.
 */
const NEEDLESS: ReadonlySet<string> = new Set(
  (
    'allow_duplicate_messages autosave_interval autosave_on_changes connection_messages log_timestamp persistence_file ' +
    'log_timestamp_format persistence_location per_listener_settings set_tcp_nodelay websockets_log_level allow_anonymous ' +
    'websockets_headers_size socket_domain persistence check_retain_source port bind_address'
  ).split(' '),
);

/** The directives without an equivalent, each with advice on what to do instead. */
const INSTEAD: Readonly<Record<string, string>> = {
  log_dest: 'the log goes to standard error: let the service manager or the shell send it on',
  log_facility: 'the log goes to standard error',
  pid_file: 'the service manager knows the process',
  user: 'start it as that user',
  queue_qos0_messages: 'QoS 0 messages are not queued for offline clients: publish with QoS 1',
  upgrade_outgoing_qos: 'a message never has a higher QoS than it was published with',
  allow_zero_length_clientid: 'clients without an id are given one',
  auto_id_prefix: 'assigned client ids begin with shoal-',
  memory_limit: 'memory is bounded by limits.*',
  max_inflight_bytes: 'see limits.inflightOutboundMax',
  clientid_prefixes: 'name clients in the ACL file: pattern ... %c',
  mount_point: 'give the users a tenant of their own: TENANT/NAME in the password file',
  use_username_as_clientid: 'name clients by %u in the ACL file',
  use_subject_as_username: 'the common name of a certificate is the user',
  plugin: 'auth.plugin takes a JavaScript module',
  auth_plugin: 'auth.plugin takes a JavaScript module',
  global_plugin: 'auth.plugin takes a JavaScript module',
  psk_file: 'pre-shared keys are not supported: use certificates',
  http_dir: 'let a web server serve files',
  capath: 'put the authorities into one file: listeners.tls.caFile',
  crlfile: 'certificate revocation is not checked',
  ciphers: 'TLS 1.2 and 1.3 with the ciphers of Node.js',
  tls_version: 'TLS 1.2 and 1.3',
  bind_interface: 'bind to an address: listeners.*.host',
};

/** Translates the directives of a mosquitto.conf, including those of its included files. */
export function translate(directives: readonly Directive[]): Translation {
  const settings = new Map<string, unknown>();
  const notes: string[] = [];
  const { general, listeners, bridges } = sectionsOf(directives);
  const valueFor = (name: string) => general.findLast(line => line.name === name)?.value;
  const isOpen = listeners.length > 0;
  settings.set('auth.anonymous', isTrue(valueFor('allow_anonymous') ?? String(!isOpen)));
  settings.set('limits.sessionExpirySecondsMax', FOREVER_SECONDS);
  translateListeners(listeners, general, settings, notes);
  const given = new Set<string>();
  const others = listeners.flatMap(({ options }) => [...options.values()]);
  for (const line of [...general, ...others])
    if (!LISTENER_OPTIONS.has(line.name)) translateLine(line, settings, given, notes);
  if (settings.has('auth.aclFile')) settings.set('auth.widerSubscriptions', 'filter');
  for (const { value, source } of bridges)
    notes.push(
      `${source}: the bridge ${value} has no match: let the broker at its other end, or a mosquitto beside this one, connect to here`,
    );
  if (!settings.has('limits.packetBytesMax'))
    notes.push('packets may have 1 MiB, where mosquitto takes up to 256 MiB: see limits.packetBytesMax');
  const level = levelOf(general);
  if (level !== undefined) settings.set('log.level', level);
  return { settings, notes, database: databaseOf(valueFor) };
}

function translateLine(
  line: Directive,
  settings: Map<string, unknown>,
  given: Set<string>,
  notes: string[],
): void {
  const { name, value, source } = line;
  const known = GLOBAL[name];
  if (known !== undefined) {
    const [key, read] = known;
    const found = read(value);
    if (typeof found === 'number' && !Number.isFinite(found))
      notes.push(`${source}: "${name} ${value}" is not understood`);
    else {
      if (settings.get(key) !== found && given.has(key))
        notes.push(`${source}: ${name} applies to the whole broker: this value is used`);
      given.add(key);
      settings.set(key, found);
    }
    return;
  }
  if (NEEDLESS.has(name) || name === 'log_type') return;
  const instead = INSTEAD[name] ?? (/^(auth|plugin)_opt_/.test(name) ? INSTEAD.plugin : undefined);
  notes.push(`${source}: ${name} has no match${instead === undefined ? '' : `: ${instead}`}`);
}

/**
 * Groups the directives. Listener and bridge options belong to the section above them, and global ones may be anywhere.
 */
function sectionsOf(directives: readonly Directive[]) {
  const general: Directive[] = [];
  const listeners: ListenerLines[] = [];
  const bridges: Directive[] = [];
  let options: Map<string, Directive> | undefined;
  for (const line of directives) {
    const { name, value, source } = line;
    if (name === 'listener') {
      const [port, ...address] = value.split(/\s+/);
      options = new Map();
      listeners.push({ port: Number(port), address: address.join(' ') || undefined, source, options });
    } else if (name === 'connection') {
      bridges.push(line);
      options = new Map(); // A bridge's options are discarded with the bridge.
    } else if (options !== undefined && (LISTENER_OPTIONS.has(name) || !isGeneral(name)))
      options.set(name, line);
    else general.push(line);
  }
  const port = general.find(({ name }) => name === 'port');
  const firstOptions = new Map(
    general.filter(({ name }) => LISTENER_OPTIONS.has(name)).map(line => [line.name, line]),
  );
  if (port !== undefined || firstOptions.has('certfile')) {
    const address = general.find(({ name }) => name === 'bind_address')?.value;
    const source = port?.source ?? firstOptions.get('certfile')!.source;
    listeners.unshift({ port: Number(port?.value ?? 1883), address, source, options: firstOptions });
  }
  return { general: general.filter(({ name }) => !LISTENER_OPTIONS.has(name)), listeners, bridges };
}

function isGeneral(name: string): boolean {
  return (
    GLOBAL[name] !== undefined || NEEDLESS.has(name) || INSTEAD[name] !== undefined || name === 'log_type'
  );
}

const LISTENER_OPTIONS: ReadonlySet<string> = new Set([
  'protocol',
  'certfile',
  'keyfile',
  'cafile',
  'require_certificate',
  'use_identity_as_username',
  'max_connections',
  'enable_proxy_protocol',
]);

function translateListeners(
  listeners: readonly ListenerLines[],
  general: readonly Directive[],
  settings: Map<string, unknown>,
  notes: string[],
): void {
  settings.set('listeners.ws.enabled', false);
  if (listeners.length > 0) settings.set('listeners.tcp.enabled', false);
  const taken = new Set<Kind>();
  for (const { port, address, source, options } of listeners) {
    const valueFor = (name: string) => options.get(name)?.value;
    const isSecure = valueFor('certfile') !== undefined;
    const kind: Kind =
      valueFor('protocol') === 'websockets' ? (isSecure ? 'wss' : 'ws') : isSecure ? 'tls' : 'tcp';
    const fault = address?.startsWith('/')
      ? 'a socket file has no match'
      : taken.has(kind)
        ? `there is one listener of each kind, and another is listeners.${kind} already`
        : undefined;
    if (fault !== undefined) {
      notes.push(`${source}: ${fault}`);
      continue;
    }
    taken.add(kind);
    const set = (name: string, value: unknown) => settings.set(`listeners.${kind}.${name}`, value);
    set('enabled', true);
    set('port', port);
    set('host', address ?? '0.0.0.0');
    if (isSecure) {
      set('certFile', valueFor('certfile'));
      set('keyFile', valueFor('keyfile'));
    }
    translateClientCertificates(kind, options, set, notes);
    const connectionsMax = Number(valueFor('max_connections') ?? -1);
    if (connectionsMax > 0)
      settings.set(
        'limits.connectionsMax',
        connectionsMax + Number(settings.get('limits.connectionsMax') ?? 0),
      );
    if (isTrue(valueFor('enable_proxy_protocol') ?? 'false')) set('proxyProtocol', true);
  }
  if (
    listeners.length > 0 &&
    general.some(({ name, value }) => name === 'per_listener_settings' && isTrue(value))
  )
    notes.push('users and rights are the same for all listeners: see auth.*');
}

function translateClientCertificates(
  kind: Kind,
  options: ReadonlyMap<string, Directive>,
  set: (name: string, value: unknown) => void,
  notes: string[],
): void {
  const required = options.get('require_certificate');
  if (required === undefined || !isTrue(required.value)) return;
  if (kind === 'tls') {
    set('caFile', options.get('cafile')?.value);
    set('clientCertificate', 'required');
  } else notes.push(`${required.source}: clients show certificates to listeners.tls only`);
}

/** Returns the log level for the most verbose `log_type` in the file. */
function levelOf(general: readonly Directive[]): string | undefined {
  const types = general.filter(({ name }) => name === 'log_type').map(({ value }) => value);
  if (types.length === 0) return undefined;
  if (types.some(type => ['all', 'debug', 'subscribe', 'unsubscribe'].includes(type))) return 'debug';
  if (types.some(type => ['information', 'notice'].includes(type))) return 'info';
  return types.includes('warning') ? 'warn' : types.includes('error') ? 'error' : 'silent';
}

function databaseOf(valueFor: (name: string) => string | undefined): string | undefined {
  if (!isTrue(valueFor('persistence') ?? 'false')) return undefined;
  const folder = valueFor('persistence_location') ?? '';
  const separator = folder === '' || folder.endsWith('/') ? '' : '/';
  return `${folder}${separator}${valueFor('persistence_file') ?? 'mosquitto.db'}`;
}

function isTrue(text: string): boolean {
  if (/^(true|1)$/i.test(text)) return true;
  if (/^(false|0)$/i.test(text)) return false;
  throw new ShoalError(
    'SHOAL_CONFIG_INVALID',
    `${JSON.stringify(text.slice(0, 40))} is neither true nor false`,
    {
      remedy: 'Correct the line of mosquitto.conf; mosquitto does not start with it either.',
    },
  );
}

/** Parses a limit and caps it at `most`. In mosquitto, 0 means unlimited. */
function limit(text: string, most: number): number {
  const value = Number(text);
  return value === 0 ? most : Math.min(value, most);
}

const UNIT_SECONDS: Readonly<Record<string, number>> = {
  h: 3600,
  d: 86_400,
  w: 7 * 86_400,
  m: 30 * 86_400,
  y: 365 * 86_400,
};

/** `14d`: hours, days, weeks, months or years. */
function seconds(text: string): number {
  const [, count, unit] = /^(\d+)([hdwmy])$/.exec(text) ?? [];
  return Math.min(FOREVER_SECONDS, Number(count) * UNIT_SECONDS[unit ?? 'h']!);
}

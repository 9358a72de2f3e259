import { ShoalError } from '../../common/base/errors.js';
import { unquoted, writtenLines } from '../../common/base/written-text.js';

/**
 * Parses a mosquitto.conf into the listeners that mosquitto opens, each with the security settings that are in effect
 * for it. The source of the rules is mosquitto.conf(5) and `src/conf.c` of mosquitto 2.0 and 2.1. This file knows
 * nothing of ShoalMQ's keys; mosquitto.ts maps its result to them.
 */
export interface MosquittoConf {
  readonly listeners: readonly Listener[];
  readonly bridges: readonly Bridge[];
  /** The options of the whole broker in the order of the file, and every line that is not a known option. */
  readonly general: readonly Directive[];
  /** The listener options that stand above the first `listener` line of a file without `port` or `bind_address`. */
  readonly unattached: readonly Directive[];
  /** The reasons why the security settings cannot be known, such as an `include_dir` that is missing. */
  readonly doubts: readonly string[];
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

export interface Listener {
  readonly source: string;
  /** The port, or 0 for a Unix socket. */
  readonly port: number;
  /** The host or the socket's path, or undefined for all addresses. */
  readonly address: string | undefined;
  /** The options that always belong to one listener, in the order of the file. */
  readonly options: readonly Directive[];
  readonly security: Security;
}

/** The settings that a listener gets from its own lines, from the global ones and from plugins. */
export interface Security {
  readonly allowsAnonymous: boolean;
  readonly allowsEmptyClientId: boolean;
  /** The files of `password_file` and of the password file plugin. */
  readonly passwordFiles: readonly string[];
  /** The files of `acl_file` and of the ACL file plugin. */
  readonly aclFiles: readonly string[];
  readonly pskFile: string | undefined;
  /** All other plugins. */
  readonly plugins: readonly Plugin[];
  /** With `commonName` and `subject` the certificate names the user, and no password is checked. */
  readonly userFrom: 'connect' | 'commonName' | 'subject';
}

export interface Plugin {
  readonly source: string;
  /** The name of the library without folder and extension, such as `mosquitto_dynamic_security`. */
  readonly library: string;
  readonly options: Map<string, string>;
}

export interface Bridge {
  readonly source: string;
  readonly name: string;
  readonly options: Directive[];
}

export interface ConfFile {
  readonly file: string;
  readonly text: string;
}

/** Returns the `*.conf` files of an `include_dir` in any order, or undefined if the folder cannot be read. */
export type ReadFolder = (folder: string) => readonly ConfFile[] | undefined;

const words = (text: string): ReadonlySet<string> => new Set(text.trim().split(/\s+/));

const LISTENER_OPTIONS = words(`
  accept_protocol_versions bind_interface cafile capath certfile ciphers ciphers_tls1.3 crlfile dhparamfile
  disable_client_cert_date_checks enable_proxy_protocol http_dir keyfile listener_allow_anonymous
  listener_auto_id_prefix max_connections max_qos max_topic_alias max_topic_alias_broker mount_point protocol
  proxy_protocol_v2_require_tls psk_hint require_certificate socket_domain tls_engine tls_engine_kpass_sha1 tls_keyform
  tls_version use_identity_as_username use_subject_as_username use_username_as_clientid websockets_origin`);

/** These options belong to the current listener if `per_listener_settings` is true, and otherwise to all listeners. */
const SECURITY_OPTIONS = words('acl_file allow_anonymous allow_zero_length_clientid password_file psk_file');

const BRIDGE_OPTIONS = words(`
  address addresses cleansession clientid idle_timeout keepalive_interval local_cleansession local_clientid
  local_password local_username notification_topic notifications notifications_local_only password remote_clientid
  remote_password remote_username restart_timeout round_robin start_type threshold topic try_private username`);

const OLD_NAMES: ReadonlyMap<string, string> = new Map([
  ['auth_plugin', 'plugin'],
  ['maximum_qos', 'max_qos'],
  ['retained_persistence', 'persistence'],
]);

const DEFAULT_PORT = 1883;

/** Parses a mosquitto.conf and the files that it includes. Throws SHOAL_CONFIG_INVALID for a malformed value. */
export function parseMosquittoConf(main: ConfFile, readFolder: ReadFolder): MosquittoConf {
  const parser = new Parser(readFolder);
  parser.read(main, true);
  return parser.finish();
}

/** The lines and plugins of one listener, or those that all listeners share. */
class Section {
  readonly lines: Directive[] = [];
  readonly plugins: Plugin[] = [];
}

/** The sections to which the next lines of a file belong. Each included file starts with a new cursor. */
interface Cursor {
  listener: Section;
  bridge?: Bridge;
  plugin?: Plugin | undefined;
  /** A `port` line below a `listener` line makes the default listener current in mosquitto 2.1, but not in 2.0. */
  isAmbiguous?: boolean;
}

class Parser {
  private readonly readFolder: ReadFolder;
  private readonly shared = new Section();
  /** The default listener, which `port` and `bind_address` open. */
  private readonly first = new Section();
  private readonly declared: { readonly line: Directive; readonly section: Section }[] = [];
  private readonly loaded = new Map<string, Plugin>();
  private readonly general: Directive[] = [];
  private readonly bridges: Bridge[] = [];
  private readonly doubts: string[] = [];
  private isPerListener = false;

  constructor(readFolder: ReadFolder) {
    this.readFolder = readFolder;
  }

  read(file: ConfFile, isMain: boolean): void {
    const cursor: Cursor = { listener: this.first };
    for (const line of directivesOf(file)) {
      if (line.name !== 'include_dir') this.take(line, cursor);
      else if (isMain) this.include(line);
    }
  }

  private include({ value, source }: Directive): void {
    const files = this.readFolder(value);
    if (files === undefined)
      this.doubts.push(
        `${source}: the folder ${value} cannot be read, and its files may restrict access; if this is a container's path, change it in a copy of the file and import the copy`,
      );
    for (const file of files?.toSorted(inIncludeOrder) ?? []) this.read(file, false);
  }

  private take(line: Directive, cursor: Cursor): void {
    const { name, source } = line;
    if (name === 'listener') {
      cursor.listener = new Section();
      cursor.isAmbiguous = false;
      this.declared.push({ line, section: cursor.listener });
    } else if (name === 'port' || name === 'bind_address') {
      this.first.lines.push(line);
      cursor.isAmbiguous = cursor.listener !== this.first;
    } else if (name === 'connection') {
      cursor.bridge = { source, name: firstWord(line), options: [] };
      this.bridges.push(cursor.bridge);
    } else if (name === 'per_listener_settings') {
      if (this.isPerListener && !flagOf(line))
        this.doubts.push(`${source}: per_listener_settings is both true and false; delete one of the lines`);
      this.isPerListener ||= flagOf(line);
    } else if (LISTENER_OPTIONS.has(name)) this.listenerAt(line, cursor).lines.push(line);
    else if (SECURITY_OPTIONS.has(name)) this.securityAt(line, cursor).lines.push(line);
    else if (cursor.bridge && (BRIDGE_OPTIONS.has(name) || name.startsWith('bridge_')))
      cursor.bridge.options.push(line);
    else if (!this.takePlugin(line, cursor)) this.general.push(line);
  }

  /** Returns false if the line does not concern a plugin. */
  private takePlugin(line: Directive, cursor: Cursor): boolean {
    const { name, value, source } = line;
    const option = /^(?:auth|plugin)_opt_(.+)/.exec(name)?.[1];
    if (option !== undefined) cursor.plugin?.options.set(option, value);
    else if (name === 'plugin' || name === 'global_plugin') {
      cursor.plugin = pluginOf(source, value);
      (name === 'plugin' ? this.securityAt(line, cursor) : this.shared).plugins.push(cursor.plugin);
    } else if (name === 'plugin_load') {
      cursor.plugin = pluginOf(source, value.slice(firstWord(line).length));
      this.loaded.set(firstWord(line), cursor.plugin);
    } else if (name === 'plugin_use') {
      cursor.plugin = this.loaded.get(firstWord(line));
      if (cursor.plugin === undefined) throw malformed(line, 'is not the name of a plugin_load line');
      this.listenerAt(line, cursor).plugins.push(cursor.plugin);
    } else return false;
    return true;
  }

  private listenerAt({ name, source }: Directive, cursor: Cursor): Section {
    if (cursor.isAmbiguous)
      this.doubts.push(
        `${source}: mosquitto 2.0 and 2.1 apply ${name} to different listeners; replace port and bind_address with a listener line`,
      );
    return cursor.listener;
  }

  private securityAt(line: Directive, cursor: Cursor): Section {
    return this.isPerListener ? this.listenerAt(line, cursor) : this.shared;
  }

  finish(): MosquittoConf {
    const { first, shared, general, bridges, doubts } = this;
    const listeners = this.declared.map(({ line, section }): Listener => {
      const address = line.value.split(/\s+/)[1];
      return {
        source: line.source,
        port: integerOf(line),
        address: address?.startsWith('#') ? undefined : address,
        options: optionsOf(section),
        security: securityOf(section, shared, false),
      };
    });
    const port = lastOf(first.lines, 'port');
    const address = lastOf(first.lines, 'bind_address');
    const opening = port ?? address;
    if (opening !== undefined)
      listeners.unshift({
        source: opening.source,
        port: port === undefined ? DEFAULT_PORT : integerOf(port),
        address: address && firstWord(address),
        options: optionsOf(first),
        security: securityOf(first, shared, false),
      });
    const isLocalOnly = listeners.length === 0;
    if (isLocalOnly) {
      const security = { ...securityOf(first, shared, true), userFrom: 'connect' as const };
      const source = 'the default listener';
      listeners.push({ source, port: DEFAULT_PORT, address: '127.0.0.1', options: [], security });
    }
    const unattached = opening !== undefined ? [] : isLocalOnly ? optionsOf(first) : first.lines;
    return { listeners, bridges, general, unattached, doubts, database: databaseOf(general) };
  }
}

function directivesOf({ file, text }: ConfFile): Directive[] {
  return Array.from(writtenLines(text), ({ line, number }) => {
    const [name] = /^\S+/.exec(line)!;
    const value = unquoted(line.slice(name.length).trim());
    return { name: OLD_NAMES.get(name) ?? name, value, source: `${file} line ${number}` };
  });
}

/** Orders file names as mosquitto does: letter by letter, with each capital directly before its small letter. */
function inIncludeOrder(left: ConfFile, right: ConfFile): number {
  const key = ({ file }: ConfFile) =>
    file.replace(/./gs, letter => (/[a-z]/.test(letter) ? letter.toUpperCase() : letter) + letter);
  return key(left) < key(right) ? -1 : 1;
}

function pluginOf(source: string, path: string): Plugin {
  const file = path.trim().split(/[/\\]/).at(-1)!;
  return { source, library: file.replace(/\.(so|dll|dylib)\b.*/, ''), options: new Map() };
}

function optionsOf({ lines }: Section): Directive[] {
  return lines.filter(({ name }) => LISTENER_OPTIONS.has(name));
}

/** Computes a listener's settings. mosquitto allows anonymous clients by default only if no listener is configured. */
function securityOf(own: Section, shared: Section, isLocalOnly: boolean): Security {
  const lines = [...shared.lines, ...own.lines];
  const plugins = new Set([...shared.plugins, ...own.plugins]);
  const takeFiles = (option: string) => {
    const files = [lastOf(lines, option)?.value];
    for (const plugin of plugins) {
      if (plugin.library !== `mosquitto_${option}` || !plugin.options.has(option)) continue;
      files.push(plugin.options.get(option));
      plugins.delete(plugin);
    }
    return [...new Set(files.filter(file => file !== undefined))];
  };
  const passwordFiles = takeFiles('password_file');
  const aclFiles = takeFiles('acl_file');
  const anonymous = lines.findLast(({ name }) => /^(listener_)?allow_anonymous$/.test(name));
  const bySubject = isOn(lines, 'use_subject_as_username');
  return {
    allowsAnonymous: anonymous === undefined ? isLocalOnly : flagOf(anonymous),
    allowsEmptyClientId: isOn(lines, 'allow_zero_length_clientid', true),
    passwordFiles,
    aclFiles,
    pskFile: lastOf(lines, 'psk_file')?.value,
    plugins: [...plugins],
    userFrom: isOn(lines, 'use_identity_as_username') ? 'commonName' : bySubject ? 'subject' : 'connect',
  };
}

function databaseOf(general: readonly Directive[]): string | undefined {
  if (!isOn(general, 'persistence')) return undefined;
  const folder = lastOf(general, 'persistence_location')?.value ?? '';
  const separator = folder === '' || folder.endsWith('/') ? '' : '/';
  return `${folder}${separator}${lastOf(general, 'persistence_file')?.value ?? 'mosquitto.db'}`;
}

/** Returns whether mosquitto keeps the local end of `bridge` as a session with this client id. */
export function isSessionOf({ name, options }: Bridge, clientId: string): boolean {
  const local = lastOf(options, 'local_clientid');
  if (local !== undefined) return clientId === local.value;
  const remote = options.findLast(line => line.name === 'remote_clientid' || line.name === 'clientid');
  if (remote !== undefined) return clientId === `local.${remote.value}`;
  // The default is `local.HOST.NAME`, and the host may have had another name than this one.
  return clientId.startsWith('local.') && clientId.endsWith(`.${name}`);
}

// -- Values ------------------------------------------------------------------------------------------------

/** Returns the line that is in effect for an option, which is the last one. */
export function lastOf(lines: readonly Directive[], name: string): Directive | undefined {
  return lines.findLast(line => line.name === name);
}

export function isOn(lines: readonly Directive[], name: string, initial = false): boolean {
  const line = lastOf(lines, name);
  return line === undefined ? initial : flagOf(line);
}

/** Returns a value that is one word. mosquitto ignores the rest of such a line, so a comment may follow. */
export function firstWord({ value }: Directive): string {
  return value.split(/\s/, 1)[0]!;
}

/** Returns the first word of the line that is in effect for an option. */
export function wordOf(lines: readonly Directive[], name: string): string | undefined {
  const line = lastOf(lines, name);
  return line && firstWord(line);
}

export function flagOf(line: Directive): boolean {
  if (/^(true|1)$/i.test(firstWord(line))) return true;
  if (/^(false|0)$/i.test(firstWord(line))) return false;
  throw malformed(line, 'is neither true nor false');
}

export function integerOf(line: Directive): number {
  const value = Number.parseInt(line.value, 10);
  if (Number.isNaN(value)) throw malformed(line, 'is not a number');
  return value;
}

const UNIT_SECONDS: Readonly<Record<string, number>> = {
  s: 1,
  h: 3600,
  d: 86_400,
  w: 7 * 86_400,
  m: 30 * 86_400,
  y: 365 * 86_400,
};

/** Parses a duration such as `14d`. The unit `m` means months. */
export function secondsOf(line: Directive): number {
  const unit = UNIT_SECONDS[firstWord(line).at(-1) ?? ''];
  if (unit === undefined) throw malformed(line, 'does not end with s, h, d, w, m or y');
  return integerOf(line) * unit;
}

function malformed({ name, value, source }: Directive, error: string): ShoalError {
  const text = `${source}: ${name} ${JSON.stringify(value.slice(0, 40))} ${error}`;
  return new ShoalError('SHOAL_CONFIG_INVALID', text, {
    remedy: 'Correct the line of mosquitto.conf, and import again.',
  });
}

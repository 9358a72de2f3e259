import { hostname } from 'node:os';
import { resolve } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { ShoalError } from '../../common/base/errors.js';
import { readWritten, readWrittenSync, withHome } from '../../common/base/io/written-file.js';
import { PLAIN_ERRORS } from '../../common/base/schema-errors.js';
import { UNREAD_REMEDY, UNREADABLE, UNREADABLE_ERROR, unquoted } from '../../common/base/written-text.js';
import { sourceErrors } from './auth-sources.js';
import { bridgeErrors } from './bridges.js';
import { resolveCluster } from './cluster.js';
import { allowedText, type ConfigLeaf, factsOf, leafOf, unknownKeyText } from './keys.js';
import { queueBytesFor } from './limits.js';
import { checkListenerKeys, checkListeners } from './listener-checks.js';
import { memoryBytesOf, usableMemoryBytesOf } from './memory.js';
import { packetBytesOn } from './oversized-limits.js';
import { type GivenSettings, type QueueHost, resolveQueueSettings } from './queue-settings.js';
import { queueErrors } from './queues.js';
import { thousandsError, withAmounts, withReadFields } from './readings.js';
import { HIDDEN, shownUrl, shownValue } from './redaction.js';
import { type Config, configSchema } from './schema.js';
import { resolveHosts } from './security.js';
import { resolveServices } from './services.js';
import { type Given, readAssignments, readEnvironment, readValues, readYaml } from './sources.js';
import { unusedSections } from './unused-sections.js';
import type { KeyFacts } from './values.js';

/**
 * Component `config` loads a node's configuration, and validates it before anything is opened.
 *
 * | file | contents |
 * | --- | --- |
 * | schema.ts, listener-schema.ts, cluster-schema.ts, limits.ts | every key with its type, default and meaning; the only places where a key is added |
 * | limit-schema.ts | the sections `limits` and `features`, of the node and of a listener |
 * | values.ts | the types of values, and the facts of a key: whether it is a path, is secret, or changes at a reload |
 * | auth-sources.ts | the keys inside the lists `auth.login` and `auth.rights` |
 * | bridges.ts, bridge-filter.ts, bridge-urls.ts | the keys of a bridge |
 * | queues.ts, archive.ts | the keys of a queue, and those of the archive |
 * | oidc.ts, oidc-checks.ts | the keys of single sign-on |
 * | keys.ts | the keys by their dotted names, and how a key and its allowed values are shown |
 * | sources.ts | reads the YAML file, the environment and assignments as (key, value, source) |
 * | yaml-syntax.ts, yaml-file.ts | parse the YAML of this file and of a setup; resolve its aliases and merge keys |
 * | secret-texts.ts | finds unresolved references and final line ends in secrets |
 * | variables.ts | reads and writes the references of a setup to environment variables |
 * | readings.ts | reads amounts such as `2GiB`, and the fields inside lists |
 * | redaction.ts | quotes keys and values in errors without the secrets that they may contain |
 * | listeners.ts | the listeners as a list, and the access settings that apply to each |
 * | stored-chains.ts | the access settings together with the chains that the cluster stores |
 * | listener-checks.ts | the rules between the keys of the listeners |
 * | agreed.ts | the keys whose values a client and the broker agree on at CONNECT |
 * | reload.ts | which changes a running node can take, and which need a restart |
 * | security.ts | the listeners' addresses, and the check that none is opened to other machines by accident |
 * | contradictions.ts | warnings about settings that defeat each other |
 * | unused-sections.ts | warnings about sections that have keys, but are off by default |
 * | services.ts | the modules that this node runs, and their effect on other keys |
 * | cluster.ts | the cluster's addresses, keys and certificates, with their security checks |
 * | mosquitto-conf.ts | parses a mosquitto.conf into its listeners, each with its security settings |
 * | mosquitto-dynsec.ts | translates the file of mosquitto's dynamic security plugin into users and rules |
 * | mosquitto.ts, mosquitto-listeners.ts | translate the parsed mosquitto.conf into keys |
 *
 * Values come from the file, then the environment, then assignments. A later value wins, but overridden values are
 * validated too. All faults are reported at once, each with its source. Rules that involve several keys (TLS without a
 * certificate, a broker that nobody could connect to) are checked last.
 *
 * Invariants
 * - A `Config` is plain data that structured clone can carry to threads. The hosts, `node.name`, `cluster.enabled` and
 *   `admin.enabled` are no longer `auto`.
 * - Neither errors nor `withoutSecrets` ever show a secret.
 * - A key is removed, renamed or given another meaning only with an upgrade step in the changelog.
 * - Every key is read somewhere, which test/tidy.test.ts checks.
 * - An error names the key, the value, its source and the allowed values, so that nobody has to look them up.
 */

export type { Config };

export interface ConfigInput {
  /** Path of a YAML file. */
  readonly file?: string | undefined;
  /** `key=value` assignments, the last one for a key wins. */
  readonly set: readonly string[];
  readonly env: NodeJS.ProcessEnv;
  /** Values by key, from a program that embeds the broker. */
  readonly values?: Readonly<Record<string, unknown>>;
}

const FILE_BYTES_MAX = 1024 * 1024;

/** Returns the configuration for printing, with `(not shown)` in place of each secret. */
export function withoutSecrets(config: Config): Config {
  return hideSecrets('', config) as Config;
}

function hideSecrets(key: string, value: unknown): unknown {
  const { isSecret, redactItem } = factsOf(key);
  if (isSecret) return redactItem && Array.isArray(value) ? value.map(redactItem) : value && HIDDEN;
  if (typeof value === 'string') return shownUrl(value);
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return value;
  const prefix = key === '' ? '' : `${key}.`;
  return Object.fromEntries(
    Object.entries(value).map(([name, inner]) => [name, hideSecrets(prefix + name, inner)]),
  );
}

/** Returns the default configuration, in which `auto` values are not resolved yet. Only tests call it. */
export function defaultConfig(): Config {
  return configSchema.parse({});
}

/**
 * The effective configuration: defaults, overridden by the file, then by the environment, then by assignments.
 * `node.name` and the hosts are resolved. Every value given is checked, also one that is overridden later.
 *
 * @throws ShoalError SHOAL_CONFIG_UNREADABLE for the file, SHOAL_CONFIG_INVALID naming all faults at once.
 */
export function loadConfig(input: ConfigInput): Config {
  return parseConfig(input, input.file === undefined ? '' : readConfigFile(input.file));
}

/**
 * Returns a function that loads the configuration, for the start and for each reload. It refuses a file that has
 * become empty, as a file is while it is rewritten, because the defaults have no logins.
 */
export function configReader(input: ConfigInput): () => Promise<Config> {
  const { file } = input;
  let hadContent = false;
  return async () => {
    const text =
      file === undefined
        ? ''
        : await readWritten(withHome(file), FILE_BYTES_MAX).catch(cause => {
            throw unreadable(file, cause);
          });
    const hasContent = /^[^\S\n]*[^\s#]/m.test(text);
    if (hadContent && !hasContent)
      throw new ShoalError('SHOAL_CONFIG_INVALID', `${file} has become empty`, {
        remedy: 'Reload again when the file is written. To return to the defaults, write {} into it.',
      });
    hadContent = hasContent;
    return parseConfig(input, text);
  };
}

/** Returns the given values, of which the last one for a key wins. `text` is the content of `input.file`. */
function readGiven(input: ConfigInput, text: string, errors: string[]): Given[] {
  return [
    ...(input.file === undefined ? [] : readYaml(input.file, text, errors)),
    ...readEnvironment(input.env, errors),
    ...readAssignments(input.set, errors),
    ...readValues(input.values ?? {}),
  ];
}

function parseConfig(input: ConfigInput, text: string): Config {
  const errors: string[] = [];
  const effective = new Map<string, { value: unknown; source: string }>();
  for (const entry of readGiven(input, text, errors)) {
    const leaf = leafOf(entry.key);
    if (!leaf) {
      errors.push(unknownKeyText(entry.key, entry.source));
      continue;
    }
    const outcome = check(leaf, entry);
    if (outcome.kind === 'fault') errors.push(outcome.text);
    else effective.set(entry.key, { value: outcome.value, source: entry.source });
  }
  failOn(errors);
  checkListenerKeys(effective, errors);
  errors.push(...bridgeErrors(nest(effective).bridges as object | undefined));
  errors.push(...queueErrors(nest(effective).queues as object | undefined));
  failOn(errors);

  const config = configSchema.parse(nest(effective));
  if (config.node.name === 'auto') config.node.name = hostname();
  resolveHosts(config, name => [...effective.keys()].some(key => key.startsWith(`listeners.${name}.`)));
  resolveCluster(config, key => effective.get(key)?.source, errors);
  resolveServices(config, key => effective.get(key)?.source, errors);
  crossCheck(config, key => effective.get(key)?.source ?? 'the default', errors);
  failOn(errors);
  return config;
}

/**
 * Returns a warning if a variable overrides the file's `node.dataDir` with another directory. Images and service files
 * set that variable unnoticed, and the node then seems to have lost its data.
 */
export function overriddenDataDir({ file, env }: Omit<ConfigInput, 'set'>, { node }: Config): string[] {
  if (file === undefined) return [];
  const isDataDir = ({ key }: Given) => key === 'node.dataDir';
  const variable = readEnvironment(env, []).findLast(isDataDir);
  if (variable?.value !== node.dataDir) return [];
  const written = readYaml(file, readConfigFile(file), []).findLast(isDataDir);
  if (written === undefined || resolve(String(written.value)) === resolve(node.dataDir)) return [];
  return [
    `${variable.source} overrides node.dataDir of ${written.source}: the node uses ${node.dataDir}, and ignores the data in ${written.value}`,
  ];
}

/** Returns a warning for each secret of which YAML may have read only a part. */
export function cutSecrets(file: string | undefined): string[] {
  const warnings: string[] = [];
  if (file !== undefined) readYaml(file, readConfigFile(file), [], warnings);
  return warnings;
}

function failOn(errors: readonly string[]): void {
  if (errors.length > 0) throw new ShoalError('SHOAL_CONFIG_INVALID', errors.join('; '));
}

function readConfigFile(file: string): string {
  try {
    return readWrittenSync(withHome(file), FILE_BYTES_MAX);
  } catch (cause) {
    throw unreadable(file, cause);
  }
}

function unreadable(file: string, cause: unknown): ShoalError {
  const reason = cause instanceof Error ? cause.message : String(cause);
  return new ShoalError('SHOAL_CONFIG_UNREADABLE', `cannot read ${file}: ${reason}`, {
    cause,
    remedy: UNREAD_REMEDY,
  });
}

type Outcome = { kind: 'value'; value: unknown } | { kind: 'fault'; text: string };

/** Validates a value. Text can be read in several ways, and the first reading that the key accepts is used. */
function check(leaf: ConfigLeaf, { value, readings, source }: Given): Outcome {
  const { isSecret, holds } = factsOf(leaf.key);
  const lists =
    holds === 'items' ? readings.filter(Array.isArray).map(list => withReadFields(leaf.schema, list)) : [];
  const [items] = lists;
  for (const reading of items ? [...readings, ...lists] : withAmounts(leaf.key, readings)) {
    const parsed = leaf.schema.safeParse(reading);
    if (!parsed.success) continue;
    const error = isSecret ? undefined : textError(holds, String(reading));
    if (error !== undefined) return { kind: 'fault', text: `${leaf.key} (from ${source}) ${error}` };
    return { kind: 'value', value: holds === 'path' ? pathOf(String(parsed.data)) : parsed.data };
  }
  if (items)
    return {
      kind: 'fault',
      text: sourceErrors(leaf.key, source, leaf.schema.safeParse(items, PLAIN_ERRORS).error!),
    };
  const issues = holds === 'items' ? leaf.schema.safeParse(value, PLAIN_ERRORS).error?.issues : undefined;
  if (issues?.[0]?.code === 'custom')
    return { kind: 'fault', text: `${leaf.key} (from ${source}) ${issues[0].message}` };
  const ambiguity = isSecret ? undefined : thousandsError(value);
  if (ambiguity !== undefined) return { kind: 'fault', text: `${leaf.key} (from ${source}) ${ambiguity}` };
  const shown = isSecret ? HIDDEN : shownValue(value);
  return { kind: 'fault', text: `${leaf.key} is ${shown} (from ${source}), allowed is ${allowedText(leaf)}` };
}

/** Finds a text that cannot work although its type is right. Later errors would quote it, with the secret that it holds. */
function textError(holds: KeyFacts['holds'], text: string): string | undefined {
  if (text.includes(UNREADABLE)) return UNREADABLE_ERROR;
  if (holds === 'path' && text.includes('-----BEGIN '))
    return 'holds PEM text, allowed is the name of a file';
  if (holds === 'host' && text.includes('@'))
    return 'holds credentials, allowed is an address or a host name';
  return undefined;
}

/** Strips quotes and expands `~`, which no shell does for a YAML file, `--set key=` or the environment. */
function pathOf(text: string): string {
  return withHome(unquoted(text));
}

export function nest(effective: ReadonlyMap<string, { value: unknown }>): Record<string, unknown> {
  const root: Record<string, unknown> = {};
  for (const [key, { value }] of effective) {
    const path = key.split('.');
    const last = path.pop()!;
    let at = root;
    for (const name of path) at = (at[name] ??= {}) as Record<string, unknown>;
    at[last] = value;
  }
  return root;
}

function queueHostOf({ node, storage, limits }: Config): QueueHost {
  return {
    hasDisk: storage.kind === 'disk',
    memoryBytes: memoryBytesOf(node.memoryBytesMax),
    usableBytes: usableMemoryBytesOf(node.memoryBytesMax),
    entryBytesMax: queueBytesFor(limits.packetBytesMax),
  };
}

function givenLimitsOf({ limits }: Config, isSet: (key: string) => boolean): GivenSettings {
  return Object.fromEntries(Object.entries(limits).filter(([key]) => isSet(`limits.${key}`)));
}

/** Returns the value that wins for each key of a configuration that has been loaded without errors. */
function givenByKey(input: ConfigInput): Map<string, Given> {
  const text = input.file === undefined ? '' : readConfigFile(input.file);
  return new Map(readGiven(input, text, []).map(entry => [entry.key, entry]));
}

/** Returns a warning for each section that has keys, but is off only by default. */
export function sectionsLeftOff(input: ConfigInput, config: Config): string[] {
  const given = givenByKey(input);
  const changed = [...given.values()].filter(entry => {
    const leaf = leafOf(entry.key);
    const outcome = leaf && check(leaf, entry);
    if (leaf === undefined || outcome?.kind !== 'value') return false;
    // Scripts that start several nodes set every port to 0, whether it is opened or not.
    if (entry.key.endsWith('.port') && outcome.value === 0) return false;
    return !isDeepStrictEqual(outcome.value, leaf.schema.safeParse(undefined).data);
  });
  return unusedSections(
    config,
    new Set(given.keys()),
    changed.map(({ key }) => key),
  );
}

/** Checks the rules that involve several keys. */
function crossCheck(config: Config, sourceOf: (key: string) => string, errors: string[]): void {
  const { limits, features } = config;
  checkListeners(config, sourceOf, errors);
  if (limits.connectBytesMax > limits.packetBytesMax) {
    const source = sourceOf('limits.connectBytesMax');
    if (source === 'the default') limits.connectBytesMax = limits.packetBytesMax;
    else errors.push(`limits.connectBytesMax (from ${source}) is above limits.packetBytesMax`);
  }
  const given = givenLimitsOf(config, key => sourceOf(key) !== 'the default');
  Object.assign(limits, resolveQueueSettings(given, queueHostOf(config)));
  limits.packetBytesMax = packetBytesOn(limits, usableMemoryBytesOf(config.node.memoryBytesMax));
  if (!features.mqtt31 && !features.mqtt311 && !features.mqtt5) {
    errors.push(
      'features.mqtt31, features.mqtt311 and features.mqtt5 are all false, allowed is at least one true',
    );
  }
}

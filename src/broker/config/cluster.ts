import { isIP } from 'node:net';
import { formatAddress, type HostPort, parseAddress } from '../../cluster/underlay/io/address.js';
import { isClusterKey } from '../../cluster/underlay/io/cluster-key.js';
import { isSeed, isSingleHost } from '../../cluster/underlay/io/resolve.js';
import { CLUSTER_KEYS_MAX } from '../../cluster/underlay/io/seal.js';
import type { StreamTls } from '../../cluster/underlay/io/stream-tls.js';
import { ShoalError } from '../../common/base/errors.js';
import { readPem, readWritten } from '../../common/base/io/written-file.js';
import { UNREAD_REMEDY, writtenLines } from '../../common/base/written-text.js';
import { oidcErrors } from './oidc-checks.js';
import { shownValue } from './redaction.js';
import type { Config } from './schema.js';
import { isLoopback } from './security.js';

/** Resolves and checks the rules that involve several keys of `cluster.*`, `rpc.*` and `admin.*`. */

type ClusterKeyName = `cluster.${'key' | 'previousKey' | 'keyFile' | 'previousKeyFile'}`;

/** Setting any of these keys of `cluster.*` turns `cluster.enabled: auto` into true. */
const SIGNS = ['seeds', 'key', 'keyFile', 'host', 'port', 'advertise'];

/** A key file has at most two lines, so a larger file must be the wrong one. */
const KEY_FILE_BYTES_MAX = 4_096;

const SEED_FORMS = 'host:port, a DNS name, or an SRV name such as _shoalmq._udp.example.org';

/** Resolves the `auto` values in place, and checks the section. `sourceOf` returns undefined for a default. */
export function resolveCluster(
  config: Config,
  sourceOf: (key: string) => string | undefined,
  errors: string[],
): void {
  const { cluster } = config;
  if (cluster.enabled === 'auto')
    cluster.enabled = SIGNS.some(name => sourceOf(`cluster.${name}`) !== undefined);
  resolveAdmin(config, sourceOf, errors);
  const from = (key: string) => `(from ${sourceOf(key) ?? 'the default'})`;
  for (const seed of cluster.seeds) {
    if (isSeed(seed)) continue;
    errors.push(`cluster.seeds has ${shownValue(seed)} ${from('cluster.seeds')}, allowed is ${SEED_FORMS}`);
  }
  if (cluster.advertise !== undefined && advertised(cluster.advertise, cluster.port) === undefined) {
    errors.push(
      `cluster.advertise is ${shownValue(cluster.advertise)} ${from('cluster.advertise')}, allowed is a host or host:port that others can reach`,
    );
  }
  for (const name of ['key', 'previousKey'] as const) {
    if (cluster[name] !== undefined && cluster[`${name}File`] !== undefined)
      errors.push(`cluster.${name} and cluster.${name}File are both set, allowed is one of them`);
  }
  if (!hasKey(config) && (cluster.previousKey ?? cluster.previousKeyFile) !== undefined)
    errors.push('cluster.previousKey is set without cluster.key, allowed is both or cluster.key alone');
  if (cluster.enabled === true && config.storage.kind === 'memory')
    errors.push(
      `storage.kind is "memory" ${from('storage.kind')}, allowed in a cluster is "disk": others count on what this node has acknowledged`,
    );
  resolveRpc(config);
  for (const section of ['cluster', 'rpc'] as const) {
    const { certFile, keyFile, caFile } = config[section].tls;
    if (
      (certFile === undefined) !== (keyFile === undefined) ||
      (caFile !== undefined && certFile === undefined)
    )
      errors.push(`${section}.tls needs certFile and keyFile together, and caFile only with them`);
  }
  if (cluster.probeTimeoutMs >= cluster.probeIntervalMs) {
    errors.push(
      `cluster.probeTimeoutMs is ${cluster.probeTimeoutMs} ${from('cluster.probeTimeoutMs')}, allowed is less than cluster.probeIntervalMs (${cluster.probeIntervalMs})`,
    );
  }
}

/** The admin port needs the data directory for its token, so a node that keeps everything in memory opens it only if asked. */
function resolveAdmin(
  { admin, storage }: Config,
  sourceOf: (key: string) => string | undefined,
  errors: string[],
): void {
  const isRequested = ['host', 'allowedHosts', 'port', 'keysFile', 'oidc.issuer', 'tls.certFile'].some(
    name => sourceOf(`admin.${name}`) !== undefined,
  );
  if (admin.enabled === 'auto') admin.enabled = storage.kind !== 'memory' || isRequested;
  if ((admin.tls.certFile === undefined) !== (admin.tls.keyFile === undefined))
    errors.push('admin.tls needs certFile and keyFile together');
  errors.push(...oidcErrors(admin.oidc));
}

/** Returns whether other machines reach the admin port without TLS. */
export function isAdminExposed({ admin }: Config): boolean {
  return !isLoopback(admin.host) && admin.tls.certFile === undefined;
}

/** RPC uses the address and the certificates of gossip unless it is configured separately. */
function resolveRpc({ cluster, rpc }: Config): void {
  if (rpc.host === 'auto') rpc.host = cluster.host;
  if (Object.values(rpc.tls).every(file => file === undefined)) rpc.tls = { ...cluster.tls };
}

/** Parses `cluster.advertise`. Returns undefined for a malformed address or a wildcard address. */
export function advertised(text: string, port: number): HostPort | undefined {
  const bare = isIP(text) !== 0 || !/[:\s[\]]/.test(text);
  const target = parseAddress(bare ? formatAddress(text, port) : text);
  return target === undefined || isWildcard(target.host) ? undefined : target;
}

/** Returns whether the address stands for all interfaces of the machine. */
export function isWildcard(host: string): boolean {
  return host === '0.0.0.0' || host === '::' || host === '::0';
}

export function isClustered(config: Config): boolean {
  return config.cluster.enabled === true;
}

/**
 * Returns the number of nodes with storage that may found a cluster, or undefined if the configuration does not tell.
 * The addresses of a name are not counted, because an outage may leave only this node among them.
 */
export function foundersNeeded({
  seeds,
  bootstrapExpect,
}: Pick<Config['cluster'], 'seeds' | 'bootstrapExpect'>): number | undefined {
  if (bootstrapExpect !== 'auto') return bootstrapExpect;
  const { size } = new Set(seeds);
  return size === 1 && !isSingleHost(seeds[0]!) ? undefined : Math.floor(size / 2) + 1;
}

function hasKey({ cluster }: Config): boolean {
  return (cluster.key ?? cluster.keyFile) !== undefined;
}

/**
 * Refuses to let strangers into the cluster by accident.
 *
 * @throws ShoalError SHOAL_INSECURE_CLUSTER.
 */
export function assertSecureCluster(config: Config): void {
  const { host, port, insecure } = config.cluster;
  if (!isClustered(config) || isLoopback(host) || hasKey(config) || insecure) return;
  throw new ShoalError(
    'SHOAL_INSECURE_CLUSTER',
    `cluster.host would let anybody who reaches ${formatAddress(host, port)} into the cluster without a key`,
  );
}

/**
 * Refuses to open RPC, or the links that carry messages between nodes, without TLS by accident. Both use `rpc.tls`, but
 * the links bind to `cluster.host`. `cluster.key` encrypts neither of them.
 *
 * @throws ShoalError SHOAL_INSECURE_RPC.
 */
export function assertSecureRpc(config: Config): void {
  const { rpc, cluster } = config;
  if (!isClustered(config) || rpc.tls.caFile !== undefined || cluster.insecure) return;
  if (!isLoopback(rpc.host))
    throw new ShoalError(
      'SHOAL_INSECURE_RPC',
      `rpc.host would let anybody who reaches ${formatAddress(rpc.host, rpc.port)} call this node: rpc.tls has no caFile`,
    );
  if (!isLoopback(cluster.host))
    throw new ShoalError(
      'SHOAL_INSECURE_RPC',
      `cluster.host would open the ports for messages between nodes on ${cluster.host} without mutual TLS: rpc.tls has no caFile`,
    );
}

/**
 * Returns the cluster keys, starting with the one that seals outgoing packets. The list is empty if packets are not
 * sealed. A file may hold two keys, one per line.
 *
 * @throws ShoalError SHOAL_CLUSTER_KEY, which names the configuration key or the file but never its content.
 */
export async function readClusterKeys({ cluster }: Config): Promise<string[]> {
  const keys = [
    ...(await readKeys('cluster.key', cluster.key, 'cluster.keyFile', cluster.keyFile)),
    ...(await readKeys(
      'cluster.previousKey',
      cluster.previousKey,
      'cluster.previousKeyFile',
      cluster.previousKeyFile,
    )),
  ];
  if (keys.length <= CLUSTER_KEYS_MAX) return keys;
  const { keyFile = 'cluster.key', previousKeyFile } = cluster;
  const where = [keyFile, ...(previousKeyFile === undefined ? [] : [previousKeyFile])].join(' and ');
  throw new ShoalError(
    'SHOAL_CLUSTER_KEY',
    `${where}: ${keys.length} secrets, one per line; at most two are allowed`,
  );
}

async function readKeys(
  name: ClusterKeyName,
  text: string | undefined,
  fileName: ClusterKeyName,
  file: string | undefined,
): Promise<string[]> {
  if (text === undefined && file === undefined) return [];
  const keys = file === undefined ? [text!] : linesOf(await readSecret(fileName, file));
  if (keys.length > 0 && keys.every(isClusterKey)) return keys;
  const where = file === undefined ? name : `${fileName} (${file})`;
  const message = `${where} holds neither 32 bytes in base64 nor a pass phrase of 16 characters or more`;
  throw new ShoalError('SHOAL_CLUSTER_KEY', message);
}

/** A pass phrase may begin with `#`. */
function linesOf(text: string): string[] {
  return Array.from(writtenLines(text, false), ({ line }) => line);
}

async function readSecret(name: ClusterKeyName, file: string): Promise<string> {
  try {
    return await readWritten(file, KEY_FILE_BYTES_MAX);
  } catch (cause) {
    const reason = cause instanceof Error ? cause.message : String(cause);
    throw new ShoalError('SHOAL_CLUSTER_KEY', `cannot read ${name} (${file}): ${reason}`, {
      cause,
      remedy: UNREAD_REMEDY,
    });
  }
}

/** @throws ShoalError SHOAL_TLS_CERTIFICATE when a file cannot be read. */
export async function readTls(
  config: Config,
  section: 'cluster' | 'rpc' | 'admin',
): Promise<StreamTls | undefined> {
  const { certFile, keyFile, caFile }: Config['cluster']['tls'] = config[section].tls;
  if (certFile === undefined || keyFile === undefined) return undefined;
  const cert = await readTlsFile(`${section}.tls.certFile`, certFile);
  const key = await readTlsFile(`${section}.tls.keyFile`, keyFile);
  return {
    cert,
    key,
    ...(caFile === undefined ? {} : { ca: await readTlsFile(`${section}.tls.caFile`, caFile) }),
  };
}

async function readTlsFile(name: string, file: string): Promise<Buffer> {
  try {
    return await readPem(file);
  } catch (cause) {
    const reason = cause instanceof Error ? cause.message : String(cause);
    throw new ShoalError('SHOAL_TLS_CERTIFICATE', `cannot read ${name}: ${reason}`, { cause });
  }
}

/** Returns whether the node keeps files. A cluster node that stores nothing has a data directory only for its admin port. */
export function hasDataFiles(config: Config): boolean {
  return config.storage.kind === 'disk' || (isClustered(config) && config.admin.enabled === true);
}

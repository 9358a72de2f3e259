import { createSecureContext } from 'node:tls';
import { Gate } from '../../admin/api/io/gate.js';
import { type HttpListener, openHttp, type Respond } from '../../admin/api/io/http.js';
import type { RequestListener } from '../../admin/api/io/server.js';
import { announceCertificate, announceUrl, renewToken } from '../../admin/api/io/token.js';
import { accessFeature } from '../../admin/ops/access/feature.js';
import { type ApiKeys, parseKeysFile } from '../../admin/ops/access/keys.js';
import { newSecret } from '../../admin/ops/access/secrets.js';
import { requestsFeature } from '../../admin/ops/requests/feature.js';
import { isAdminExposed, readTls } from '../../broker/config/cluster.js';
import type { Config } from '../../broker/config/config.js';
import { readClientSecret } from '../../broker/config/oidc-checks.js';
import { formatAddress } from '../../cluster/underlay/io/address.js';
import type { StreamTls } from '../../cluster/underlay/io/stream-tls.js';
import type { Log } from '../../common/base/env.js';
import { ShoalError } from '../../common/base/errors.js';
import { WatchedFile } from '../../common/base/io/watched-file.js';
import type { Scope } from '../../common/base/scope.js';
import type { ApiNode } from './api-sources.js';
import { collectYoungBuffers } from './process/garbage.js';
import { certifiedName, reachable } from './process/hint.js';

/** The open administration port. */
export interface AdminListener {
  readonly host: string;
  readonly port: number;
  /** The address of the dashboard, and the origin of the API. */
  readonly url: string;
  /** Returns a URL that logs in to the dashboard once, as an administrator. */
  loginLink(): string;
}

const DEFAULT_PORT = 9465;
/** A browser opens six connections for each dashboard. */
const CONNECTIONS_MAX = 512;
/** A browser sends the cookies of all programs on the same host, and a path may hold a long topic. */
const HEADER_BYTES_MAX = 32 * 1024;

/**
 * Opens the admin port and writes its URL to the data directory. `scope` owns everything that is opened. The API is
 * loaded at the first request, so it adds nothing to the start-up time and the memory of a node that nobody asks.
 */
export async function openAdmin(node: ApiNode, scope: Scope): Promise<AdminListener> {
  const { config, env, use } = node.context;
  const { host, keysFile, tls: files } = config.admin;
  const { dataDir } = config.node;
  const tls = await readAdminTls(config);
  await readClientSecret(config.admin.oidc);
  const { keys } = use(accessFeature);
  const { watchedFiles } = node.context.node;
  if (keysFile !== undefined) watchedFiles.push(scope.own(await watchKeys(keysFile, keys, env.log)));
  const token = (await unlessFull(env.log, () => renewToken(dataDir))) ?? newSecret();
  const staleRecords = () => config.auth.staleRecords;
  const gate = new Gate({ env, token, keys, isTls: tls !== undefined, staleRecords });
  let api: Promise<RequestListener> | undefined;
  const server = scope.own(
    await listen(node.context, tls, async (request, response) => {
      api ??= import('./api-sources.js').then(({ serveApi }) => serveApi(node, gate));
      // A piece of a backup leaves megabytes of buffers, and every second one would start a full collection.
      if (request.url?.includes('/kv/state/')) response.once('close', collectYoungBuffers);
      (await api)(request, response);
    }),
  );
  if (isAdminExposed(config))
    env.log.warn(
      { host },
      'the admin port is not on loopback, so its token and API keys cross the network unencrypted; set admin.tls',
    );
  const urlOf = (name: string) =>
    `${tls === undefined ? 'http' : 'https'}://${formatAddress(name, server.port)}`;
  await unlessFull(env.log, async () => {
    await announceCertificate(dataDir, tls?.cert);
    scope.own(announceUrl(dataDir, urlOf(reachable(host))));
  });
  const renew = async () => {
    const renewed = (await readAdminTls(config))!;
    server.renewTls(renewed);
    await announceCertificate(dataDir, renewed.cert);
  };
  watchedFiles.push(...(await WatchedFile.openGroup(Object.values(files), renew, env.log, scope)));
  const url = urlOf(certifiedName(files.certFile, reachable(host)));
  return { host, port: server.port, url, loginLink: () => url + gate.newLink() };
}

async function watchKeys(file: string, keys: ApiKeys, log: Log): Promise<WatchedFile> {
  const read = (text: string) => {
    keys.ofFile = parseKeysFile(text, file);
  };
  const watched = await WatchedFile.open(file, read, log);
  watched.onDeleted = () => {
    read('');
    log.warn({ file }, 'admin.keysFile was deleted, so its keys are no longer valid');
  };
  return watched;
}

/** Binds `admin.port`. If that is `auto` and the default port is taken, it binds a free one. */
async function listen(
  { config: { admin }, env: { log }, use }: ApiNode['context'],
  tls: StreamTls | undefined,
  respond: Respond,
): Promise<HttpListener> {
  // Calls that wait for devices must not lock the operators out.
  const exemptCount = () => use(requestsFeature).count;
  const limits = { tls, exemptCount, connectionsMax: CONNECTIONS_MAX, headerBytesMax: HEADER_BYTES_MAX };
  const open = (port: number) => openHttp('admin', admin.host, port, respond, limits);
  if (admin.port !== 'auto') return open(admin.port);
  try {
    return await open(DEFAULT_PORT);
  } catch (error) {
    if (!(error instanceof ShoalError) || error.code !== 'SHOAL_LISTEN_IN_USE') throw error;
    const server = await open(0);
    log.info({ port: server.port }, `port ${DEFAULT_PORT} is in use, so the admin port is a free one`);
    return server;
  }
}

/** Reads the port's files as a start would. @throws ShoalError if one cannot be used. */
export async function checkAdminFiles(config: Config, log: Log): Promise<void> {
  const { enabled, keysFile } = config.admin;
  if (enabled !== true) return;
  await readAdminTls(config);
  await readClientSecret(config.admin.oidc);
  if (keysFile !== undefined)
    (await WatchedFile.open(keysFile, text => void parseKeysFile(text, keysFile), log)).close();
}

/** @throws ShoalError SHOAL_TLS_CERTIFICATE. */
async function readAdminTls(config: Config): Promise<StreamTls | undefined> {
  const tls = await readTls(config, 'admin');
  try {
    if (tls !== undefined) createSecureContext(tls);
    return tls;
  } catch (cause) {
    throw new ShoalError('SHOAL_TLS_CERTIFICATE', `admin.tls cannot be used: ${(cause as Error).message}`, {
      cause,
    });
  }
}

/** Writes a file for the commands. A full disk does not prevent the start, because only a running node can free space. */
async function unlessFull<T>(log: Log, write: () => Promise<T> | T): Promise<T | undefined> {
  try {
    return await write();
  } catch (error) {
    const { code } = ((error as Error).cause ?? error) as NodeJS.ErrnoException;
    if (code !== 'ENOSPC' && code !== 'EDQUOT') throw error;
    log.warn({ code }, 'the disk is full, so commands cannot find this node until its next start');
    return undefined;
  }
}

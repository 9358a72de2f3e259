/** The file of a Unix socket on which the broker listens. */
import { once } from 'node:events';
import { chmod, link, lstat, mkdtemp, rm } from 'node:fs/promises';
import { connect, type Server } from 'node:net';
import { dirname, join } from 'node:path';
import { ShoalError } from '../../../common/base/errors.js';

export interface SocketFile {
  readonly path: string;
  readonly mode: number;
}

export function socketFileError(what: string, path: string, reason: string): ShoalError {
  return new ShoalError('SHOAL_LISTEN_FAILED', `${what}: cannot listen on ${path} (${reason})`, {
    remedy: 'Name a socketFile that does not exist, in a folder to which this user can write.',
  });
}

/** Removes a socket file that a killed process has left, and no other file. Throws SHOAL_LISTEN_IN_USE. */
export async function removeStaleSocket(what: string, path: string): Promise<void> {
  if (!(await lstat(path).catch(() => undefined))?.isSocket()) return;
  if (!(await isAbandoned(path)))
    throw new ShoalError('SHOAL_LISTEN_IN_USE', `${what}: ${path} is in use by another program`);
  await rm(path, { force: true }).catch(() => undefined);
}

function isAbandoned(path: string): Promise<boolean> {
  return new Promise(resolve => {
    const probe = connect(path, () => {
      probe.destroy();
      resolve(false);
    });
    probe.once('error', ({ code }: NodeJS.ErrnoException) => resolve(code === 'ECONNREFUSED'));
  });
}

/**
 * Lets a server listen on a socket file, which the caller must remove. The server starts in a private folder, so that
 * nobody can connect before the mode is set. Throws SHOAL_LISTEN_IN_USE or SHOAL_LISTEN_FAILED.
 */
export async function listenOnFile(
  what: string,
  server: Server,
  { path, mode }: SocketFile,
  backlog: number,
): Promise<void> {
  await removeStaleSocket(what, path);
  let folder: string | undefined;
  try {
    folder = await mkdtemp(join(dirname(path), '.s'));
    const first = join(folder, 's');
    await once(server.listen({ path: first, backlog, exclusive: true }), 'listening');
    await chmod(first, mode);
    await link(first, path);
  } catch (error) {
    server.close();
    throw socketFileError(what, path, String((error as NodeJS.ErrnoException).code));
  } finally {
    if (folder !== undefined) await rm(folder, { recursive: true, force: true });
  }
}

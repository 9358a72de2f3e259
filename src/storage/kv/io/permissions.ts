import { chmodSync, type Dirent, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';

/** The folders of a data directory that hold databases, of this release and of earlier ones. */
const DATABASE_FOLDER = /^(ranges|groups|(apply|match)-\d+)$/;
const OTHERS = 0o007;
const STICKY = 0o1000;

/**
 * Takes away all access of other users to a data directory that an operator or an earlier release created. The group
 * keeps its access, which Kubernetes (`fsGroup`) and backup programs rely on. A directory that evidently serves other
 * purposes too, such as /tmp or a home directory, keeps its mode, and only the databases in it are closed.
 */
export function closeToOthers(dataDir: string): void {
  const folders = entriesOf(dataDir).filter(entry => entry.isDirectory() && entry.name !== 'lost+found');
  const databases = folders.filter(({ name }) => DATABASE_FOLDER.test(name));
  for (const { name } of databases) closeTree(join(dataDir, name));
  const isShared = databases.length < folders.length || (statSync(dataDir).mode & STICKY) !== 0;
  if (!isShared) close(dataDir);
}

/** Symbolic links are not followed. */
function closeTree(folder: string): void {
  close(folder);
  for (const entry of entriesOf(folder)) {
    if (entry.isDirectory()) closeTree(join(folder, entry.name));
    else if (entry.isFile()) close(join(folder, entry.name));
  }
}

function entriesOf(folder: string): Dirent[] {
  return readdirSync(folder, { withFileTypes: true });
}

function close(path: string): void {
  const { mode } = statSync(path);
  try {
    if ((mode & OTHERS) !== 0) chmodSync(path, mode & 0o7777 & ~OTHERS);
  } catch {
    // The entry belongs to another user, as the root of a mounted volume does, or its file system has no modes.
  }
}

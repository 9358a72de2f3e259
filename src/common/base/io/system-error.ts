import { constants } from 'node:os';

type SystemError = keyof typeof constants.errno;

/** An error of `node:fs` has a name and a negative number. One of LMDB has a positive number in place of the name. */
export function isSystemError(error: unknown, ...names: SystemError[]): boolean {
  const { code, errno } = error as { code?: unknown; errno?: unknown };
  return names.some(name => {
    // Windows has no number for some names.
    const number = constants.errno[name] ?? Number.NaN;
    return code === name || code === number || errno === -number;
  });
}

/** Returns true for an error that a full disk or a quota has caused. */
export function isOutOfSpace(error: unknown): boolean {
  return isSystemError(error, 'ENOSPC', 'EDQUOT');
}

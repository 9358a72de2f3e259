/** Refuses a Node.js that cannot run the broker. Any release must be able to load this file, so it imports only the errors. */
import { ShoalError } from '../../../common/base/errors.js';

/** The first release that has `node:ffi` without a flag. `engines` in package.json names the same. */
const [MAJOR_MIN, MINOR_MIN] = [26, 9];

export function assertNodeVersion(version = process.versions.node): void {
  const [major = 0, minor = 0] = version.split('.').map(Number);
  if (major > MAJOR_MIN || (major === MAJOR_MIN && minor >= MINOR_MIN)) return;
  throw new ShoalError(
    'SHOAL_RUNTIME_UNSUPPORTED',
    `ShoalMQ needs Node.js ${MAJOR_MIN}.${MINOR_MIN} or later, but ${process.execPath} is ${version}`,
  );
}

/** Returns the error of a failed start. If `--permission` has caused it, the result says so instead of blaming a file or a port. */
export function blamePermissionModel(error: unknown): unknown {
  let denial = error as NodeJS.ErrnoException | undefined;
  while (denial && denial.code !== 'ERR_ACCESS_DENIED') denial = denial.cause as typeof denial;
  if (!denial) return error;
  return new ShoalError(
    'SHOAL_RUNTIME_UNSUPPORTED',
    `the permission model of Node.js forbids a call that the broker needs (${denial.message})`,
    {
      cause: error,
      remedy:
        'Start Node.js without --permission, which ShoalMQ does not support. A container or the supplied systemd unit can confine the broker instead.',
    },
  );
}

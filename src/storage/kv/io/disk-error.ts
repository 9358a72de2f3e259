import { ShoalError } from '../../../common/base/errors.js';
import { isOutOfSpace, isSystemError } from '../../../common/base/io/system-error.js';

/** Classifies a failed operation on a file. Such a failure says nothing about the stored data, so it is never damage. */
export function diskError(what: string, cause: unknown): ShoalError {
  if (cause instanceof ShoalError) return cause;
  const message = `${what}: ${String(cause)}`;
  if (isOutOfSpace(cause)) return new ShoalError('SHOAL_STORAGE_FULL', message, { cause });
  if (isSystemError(cause, 'EMFILE', 'ENFILE')) {
    const remedy = 'Raise the limit of open files (ulimit -n, LimitNOFILE=).';
    return new ShoalError('SHOAL_DATA_DIR_UNUSABLE', message, { cause, remedy });
  }
  const isRefused = isSystemError(cause, 'EACCES', 'EPERM', 'ENOENT', 'ENOTDIR', 'EISDIR');
  return new ShoalError(isRefused ? 'SHOAL_DATA_DIR_UNUSABLE' : 'SHOAL_STORAGE_IO', message, { cause });
}

import { ShoalError } from '../../common/base/errors.js';

/** Writes one line to standard error, prefixed with the command's name. */
export function complain(line: string): void {
  process.stderr.write(`shoalmq: ${line}\n`);
}

/** Returns the error for something that the command or the node refuses. Without a remedy, it has that of its code. */
export function refused(message: string, remedy?: string): ShoalError {
  return new ShoalError('SHOAL_ADMIN_REFUSED', message, remedy === undefined ? {} : { remedy });
}

/** Returns true for a refusal, as opposed to a node that does not answer or a bug. */
export function isRefusal(error: unknown): error is ShoalError {
  return error instanceof ShoalError && error.code === 'SHOAL_ADMIN_REFUSED';
}

/** Prints a ShoalError as one line with its remedy. Any other error is a bug, and is printed with its stack. */
export function report(error: unknown): void {
  if (error instanceof ShoalError)
    complain(`${error.code}: ${error.message.replace(/[^?]$/, '$&.')} Remedy: ${error.remedy}`);
  else
    complain(`unexpected failure, please report it: ${error instanceof Error ? error.stack : String(error)}`);
}

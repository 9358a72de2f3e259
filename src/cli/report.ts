import { ShoalError } from '../base/errors.js';

/** Writes one line to standard error, prefixed with the command's name. */
export function complain(line: string): void {
  process.stderr.write(`shoalmq: ${line}\n`);
}

/** Prints a ShoalError as one line with its remedy. Any other error is a bug, and is printed with its stack. */
export function report(error: unknown): void {
  if (error instanceof ShoalError)
    complain(`${error.code}: ${error.message.replace(/[^?]$/, '$&.')} Remedy: ${error.remedy}`);
  else
    complain(`unexpected failure, please report it: ${error instanceof Error ? error.stack : String(error)}`);
}

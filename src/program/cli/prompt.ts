import { ShoalError } from '../../common/base/errors.js';
import { UNREADABLE, UNREADABLE_ERROR, writtenText } from '../../common/base/written-text.js';

/** The size of the longest password that a CONNECT can carry, plus a line end. */
const INPUT_BYTES_MAX = 65_535 + 2;

/** Asks on the terminal for a password, without echoing it. Exits if the user cancels. */
export async function askPassword(message: string): Promise<string> {
  const { default: password } = await import('@inquirer/password');
  return password({ message, toggleMask: false }, { output: process.stderr }).catch(() => process.exit(130));
}

/**
 * Returns the first line of a stream, which may come from a file in any encoding that {@link writtenText} reads.
 *
 * @throws ShoalError SHOAL_AUTH_FILE when it is longer than any password, or is not text.
 */
export async function readLine(input: NodeJS.ReadableStream): Promise<string> {
  let bytes = Buffer.alloc(0);
  let line = '';
  for await (const chunk of input) {
    bytes = Buffer.concat([bytes, Buffer.from(chunk)]);
    const lines = writtenText(bytes).split('\n', 2);
    line = lines[0]!;
    if (Buffer.byteLength(line) > INPUT_BYTES_MAX)
      throw new ShoalError('SHOAL_AUTH_FILE', 'the password is too long', {
        remedy: `A password has ${INPUT_BYTES_MAX} bytes at most, and ends at the first line end.`,
      });
    if (lines.length > 1) break;
  }
  if (line.includes(UNREADABLE)) throw new ShoalError('SHOAL_AUTH_FILE', `the password ${UNREADABLE_ERROR}`);
  return line;
}

/** Asks on the terminal for a new password and its repetition. @throws ShoalError SHOAL_AUTH_FILE. */
export async function askTwice(user: string): Promise<string> {
  if (!process.stdin.isTTY) {
    throw new ShoalError('SHOAL_AUTH_FILE', 'standard input is not a terminal', {
      remedy: 'To pipe a password in, use --stdin.',
    });
  }
  const first = await askPassword(`Password for ${user}:`);
  if (first !== (await askPassword('Repeat the password:')))
    throw new ShoalError('SHOAL_AUTH_FILE', 'the two passwords are not the same', {
      remedy: 'Run the command again; nothing was changed.',
    });
  return first;
}

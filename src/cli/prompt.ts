import { StringDecoder } from 'node:string_decoder';
import type { ReadStream } from 'node:tty';
import { ShoalError } from '../base/errors.js';
import { UNREADABLE, UNREADABLE_ERROR, writtenText } from '../base/written-text.js';

/** The size of the longest password that a CONNECT can carry, plus a line end. */
const INPUT_BYTES_MAX = 65_535 + 2;

const CONTROL_C = '\u0003';
const CONTROL_D = '\u0004';
const BACKSPACES = ['\u007f', '\b'];

/** Reads a line from the terminal without echoing it. Resolves to undefined if the user cancels with ^C or ^D. */
export function promptHidden(
  question: string,
  input: ReadStream,
  output: NodeJS.WritableStream,
): Promise<string | undefined> {
  // Echo is turned off before the prompt appears, so that even a very quick answer stays hidden.
  input.setRawMode(true);
  input.resume();
  output.write(question);
  return new Promise(resolve => {
    const decoder = new StringDecoder('utf8');
    let typed: string[] = [];
    const finish = (answer: string | undefined) => {
      input.off('data', onData);
      input.setRawMode(false);
      input.pause();
      output.write('\n');
      resolve(answer);
    };
    const onData = (chunk: Buffer) => {
      for (const character of decoder.write(chunk)) {
        if (character === '\r' || character === '\n') return finish(typed.join(''));
        if (character === CONTROL_C || character === CONTROL_D) return finish(undefined);
        if (BACKSPACES.includes(character)) typed.pop();
        else if (character === '\u0015') typed = [];
        else if (typed.length < INPUT_BYTES_MAX) typed.push(character);
      }
    };
    input.on('data', onData);
  });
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
  const first = await promptHidden(`Password for ${user}: `, process.stdin, process.stderr);
  if (first === undefined) process.exit(130);
  const second = await promptHidden('Repeat the password: ', process.stdin, process.stderr);
  if (second === undefined) process.exit(130);
  if (first !== second)
    throw new ShoalError('SHOAL_AUTH_FILE', 'the two passwords are not the same', {
      remedy: 'Run the command again; nothing was changed.',
    });
  return first;
}

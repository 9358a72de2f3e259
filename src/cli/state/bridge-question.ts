/** Asks whether restored bridges start. A terminal may be unattended, so the question never waits for its first key for ever. */
import { readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { TIME_SCALE } from '../../base/io/time-scale.js';
import { clean } from '../../control/finding.js';

const WAIT_SECONDS = 30;

export async function asksForPause(bridges: readonly string[]): Promise<boolean> {
  const { stdin, stdout, stderr } = process;
  if (bridges.length === 0 || !(stdin.isTTY && stdout.isTTY && stderr.isTTY) || isInBackground())
    return false;
  stderr.write(`The data has these bridges and sinks: ${clean(bridges.join(', '))}.
If the original still runs, they would take its messages, and send old ones to its targets.
They start in ${WAIT_SECONDS} seconds unless you press a key.
`);
  const answer = await answerTo('Start them now? Otherwise they are paused. [y/N] ');
  if (answer === undefined) stderr.write('\nNobody has answered.\n');
  return answer !== undefined && !/^y(es)?$/i.test(answer.trim());
}

/** Resolves to undefined if no key is pressed in time. Ctrl-C ends the command. */
function answerTo(question: string): Promise<string | undefined> {
  const terminal = createInterface({ input: process.stdin, output: process.stderr });
  return new Promise<string | undefined>(resolve => {
    const timer = setTimeout(() => resolve(undefined), WAIT_SECONDS * 1_000 * TIME_SCALE);
    process.stdin.prependOnceListener('keypress', (text?: string) => {
      // A terminal sends one of these when its own input has ended, so they do not show that somebody is there.
      if (text === '\x04' || text === '\0') return;
      clearTimeout(timer);
      terminal.on('close', () => resolve(''));
    });
    terminal.on('SIGINT', () => process.exit(130));
    terminal.question(question, answer => {
      clearTimeout(timer);
      resolve(answer);
    });
  }).finally(() => terminal.close());
}

/** The system stops a background process that uses its terminal for input, such as one that `timeout` has started. */
function isInBackground(): boolean {
  try {
    const [, , group, , , foreground] = readFileSync('/proc/self/stat', 'utf8')
      .split(') ')
      .at(-1)!
      .split(' ');
    return Number(foreground) > 0 && foreground !== group;
  } catch {
    return false;
  }
}

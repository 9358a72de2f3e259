import { readFileSync } from 'node:fs';

const CTRL_C = '\u0003';

/**
 * Prints a notice at the terminal, and returns whether the user presses "n" in time. Unlike a question, it lets a script go on.
 * "y" ends the wait, and Ctrl-C the process.
 */
export async function objects(notice: string, seconds: number): Promise<boolean> {
  const { stdin, stderr } = process;
  // A process in the background would be stopped if it used the terminal.
  if (!isInForeground()) return false;
  let timer: NodeJS.Timeout | undefined;
  const responded = new Promise<string>(resolve => {
    timer = setTimeout(resolve, seconds * 1_000, 'y');
    stdin.setRawMode(true).on('data', (keys: Buffer) => {
      const response = keys.includes(CTRL_C) ? CTRL_C : /^\s*(no?|y(?:es)?)\s*$/i.exec(String(keys))?.[1];
      if (response !== undefined) resolve(response);
    });
  });
  stderr.write(`${notice} in ${seconds} s. Press "n" or Ctrl-C to cancel.\n`);
  const response = await responded;
  clearTimeout(timer);
  stdin.setRawMode(false).pause();
  if (response === CTRL_C) process.exit(130);
  return /^n/i.test(response);
}

/** Compares the process group with the terminal's. It returns true where there is no /proc. */
function isInForeground(): boolean {
  try {
    const stat = readFileSync('/proc/self/stat', 'utf8');
    const [, , group, , , foreground] = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
    return foreground === group || foreground === '-1';
  } catch {
    return true;
  }
}

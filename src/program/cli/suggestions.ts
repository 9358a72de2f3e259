import type { Command } from 'commander';
import { configLeaves, factsOf } from '../../broker/config/keys.js';
import { shownUrl } from '../../broker/config/redaction.js';

/**
 * Suggests the right form for an unknown option or a stray file name given to `start` or `check-config`.
 *
 * @param complaint The error message of commander.
 * @param args The arguments of the command line.
 */
export function suggestionFor(complaint: string, args: readonly string[]): string | undefined {
  const [, given] = /^error: unknown option '(.*)'/.exec(complaint) ?? [];
  if (given !== undefined) return setting(given, args[args.indexOf(given) + 1]);
  if (!complaint.startsWith('error: too many arguments')) return undefined;
  const file = args.find(arg => /\.(ya?ml|json|conf)$/.test(arg));
  if (file === undefined) return undefined;
  return file.endsWith('.conf') ? `shoalmq import ${file}` : `--config ${file}`;
}

/** `--port 1884`, `--port=1884` and `-p 1884` are `--set listeners.tcp.port=1884`. */
function setting(given: string, next = 'VALUE'): string | undefined {
  const [option = '', value = next] = given.split('=', 2);
  const name = option === '-p' ? 'port' : option.replace(/[-.]/g, '').toLowerCase();
  const key = [...configLeaves().keys()].find(one => {
    const parts = one.toLowerCase().split('.');
    return parts.some((_, place) => parts.slice(place).join('') === name);
  });
  return key && `--set ${key}=${factsOf(key).isSecret ? 'VALUE' : shownUrl(value)}`;
}

/** Removes the value from the complaint about an unknown `--option=value`, because it may be a secret. */
export function withoutOptionValue(complaint: string): string {
  return complaint.replace(/^(error: unknown option '[^=]*)=.*'/s, "$1'");
}

/** Each group has the verbs that mean the same. A subject's commands have one of them, and accept the others too. */
const SYNONYMS = [
  ['add', 'create', 'set'],
  ['delete', 'remove', 'rm'],
  ['list', 'ls'],
  ['show', 'get'],
];

/** Lets `users add` mean `users set`, and so on. Under `kv` and `traffic`, a guess might change the wrong thing. */
export function acceptSynonyms(program: Command): void {
  for (const { commands } of program.commands.filter(subject => !['kv', 'traffic'].includes(subject.name())))
    for (const verbs of SYNONYMS) {
      const [command, other] = commands.filter(one => verbs.includes(one.name()));
      if (other === undefined) command?.aliases(verbs.filter(verb => verb !== command.name()));
    }
}

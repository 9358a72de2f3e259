import { clean } from '../../admin/control/finding.js';
import { yaml } from '../../broker/config/yaml-syntax.js';
import { ShoalError } from '../../common/base/errors.js';
import { readWritten } from '../../common/base/io/written-file.js';
import { UNREAD_REMEDY, withoutEmptyLines, writtenText } from '../../common/base/written-text.js';
import { readAll } from './arguments.js';

/** Holds what the commands for stored settings share. */

const INPUT_BYTES_MAX = 65_536;

/** Reads a file, or standard input for `-`, without the empty lines around its text. */
export async function readInput(file: string): Promise<string> {
  return withoutEmptyLines(await readText(file, INPUT_BYTES_MAX));
}

export async function readText(file: string, bytesMax: number): Promise<string> {
  if (file === '-') return writtenText(await readAll(process.stdin, bytesMax));
  return readWritten(file, bytesMax).catch((cause: Error) => {
    throw new ShoalError('SHOAL_CONFIG_UNREADABLE', `cannot read ${file}: ${cause.message}`, {
      cause,
      remedy: UNREAD_REMEDY,
    });
  });
}

export function settingsText(settings: object): string {
  return yaml().stringify(settings, { lineWidth: 0 }).trimEnd().split('\n').map(clean).join('\n');
}

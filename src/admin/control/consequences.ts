/** The cost of a change of stored settings. The node computes and words it, and the commands and the dashboard only show it. */
import { z } from 'zod';
import { type Data, model, texts, warnings } from '../../common/base/data.js';
import { shortDigestOf } from '../../common/base/digest.js';
import { clean, list, NAMES_MAX } from './finding.js';

export const consequence = model('Consequence', {
  kind: z
    .enum(['deletes', 'locks-out', 'lifts'])
    .describe('Data is deleted, clients are locked out, or a protection is lifted.'),
  what: z.string().describe('A plural noun, such as retainedMessages.'),
  count: z.int().optional(),
  isComplete: z.boolean().optional().describe('False if there may be more than could be counted.'),
  names: texts.describe('The first of the things that are concerned.'),
  text: z.string(),
  needsForce: z.boolean().optional().describe('True if the commands accept it with --force, and not --yes.'),
  isStated: z
    .boolean()
    .optional()
    .describe('True if the change only does what it says, and so needs no consent.'),
  id: z.string().describe('For the parameter accept. It covers up to twice the count.'),
});
export type Consequence = Data<typeof consequence>;

/** The fields that a dry run adds to a response. */
export const forecast = z.object({
  consequences: z.array(consequence).optional().describe('Present in a dry run.'),
  wouldDelete: z.record(z.string(), z.int()).optional().describe('Present in a dry run.'),
  warnings,
});
export type Forecast = Data<typeof forecast>;

/** A consequence as a kind of settings reports it. One with a count of 0 is none, unless the count is incomplete. */
export interface Effect extends Omit<Consequence, 'id' | 'names'> {
  /** Tells this effect from those of other settings. */
  readonly subject: string;
  /** All the named things, such as queues or rules. Consent does not cover a further one. */
  readonly names?: readonly string[] | undefined;
  /** Some of the counted things. They come and go, such as clients, so consent does not depend on them. */
  readonly examples?: readonly string[] | undefined;
}

export function consequencesOf(effects: readonly Effect[]): Consequence[] {
  return effects
    .filter(({ count, isComplete }) => count !== 0 || isComplete === false)
    .map(({ subject, names = [], examples = names, ...effect }) => ({
      ...effect,
      text: clean(effect.text),
      names: examples.slice(0, NAMES_MAX),
      id:
        shortDigestOf(effect.kind, JSON.stringify([effect.what, subject, names.toSorted()])) +
        (effect.count === undefined ? '' : `:${effect.count}`),
    }));
}

const NOUNS: Readonly<Record<string, readonly [one: string, many: string]>> = {
  bridgesAndSinks: ['bridge or sink', 'bridges and sinks'],
  backlogMessages: ['message that waits for a bridge or sink', 'messages that wait for bridges and sinks'],
  apiKeys: ['API key', 'API keys'],
};

/** Words a count whose key is a plural noun. */
export function countText(what: string, count: number, isComplete = true): string {
  const words = what.replace(/[A-Z]/g, letter => ` ${letter.toLowerCase()}`);
  const [one, many] = NOUNS[what] ?? [words.slice(0, -1), words];
  if (count === 0 && !isComplete) return `an unknown number of ${many}`;
  return `${isComplete ? '' : 'at least '}${count} ${count === 1 ? one : many}`;
}

type Details = Pick<Effect, 'isComplete' | 'names' | 'examples'>;

/** Returns an effect such as "Deletes 2 jobs of the queue crew." */
export function deletes(subject: string, what: string, count: number, details: Details = {}): Effect {
  const text = `Deletes ${countText(what, count, details.isComplete)} of the ${subject}${namesText(details)}.`;
  return { kind: 'deletes', subject, what, count, ...details, text };
}

/** Ends a sentence with the names or examples of an effect. */
export function namesText({ names = [], examples = [] }: Details): string {
  if (names.length > 0) return `: ${list(names)}`;
  return examples.length > 0 ? `, such as ${examples.slice(0, NAMES_MAX).join(', ')}` : '';
}

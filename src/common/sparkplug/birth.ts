import type { Integer, Metric, Template } from './sparkplug.js';

/** The facts about a metric that later messages may omit. Sinks store this form as JSON, so it must not change. */
export type Definition = readonly [
  name: string,
  alias: Integer | null,
  type: string | null,
  members?: readonly Definition[],
];

export interface DefinedMetric {
  readonly name: string;
  readonly type: string | undefined;
  /** The members of a template. */
  readonly members: Birth | undefined;
}

/** The memory of a birth without metrics, and of a metric without its name. */
const BIRTH_BYTES = 500;
const METRIC_BYTES = 250;

/** The metrics that an NBIRTH or a DBIRTH defines. An alias or a name that it uses twice identifies nothing. */
export class Birth {
  readonly definitions: readonly Definition[];
  /** An estimate of the memory. */
  readonly bytes: number = BIRTH_BYTES;
  private readonly byAlias = new Map<Integer, DefinedMetric | undefined>();
  private readonly byName = new Map<string, DefinedMetric | undefined>();

  constructor(definitions: readonly Definition[]) {
    const { byAlias, byName } = this;
    this.definitions = definitions;
    for (const [name, alias, type, members] of definitions) {
      const metric = { name, type: type ?? undefined, members: members && new Birth(members) };
      byName.set(name, byName.has(name) ? undefined : metric);
      if (alias !== null) byAlias.set(alias, byAlias.has(alias) ? undefined : metric);
      this.bytes += METRIC_BYTES + 2 * name.length + (metric.members?.bytes ?? 0);
    }
  }

  static of(metrics: readonly Metric[]): Birth {
    return new Birth(definitionsOf(metrics));
  }

  find(name: string | undefined, alias: Integer | undefined): DefinedMetric | undefined {
    if (name !== undefined) return this.byName.get(name);
    return alias === undefined ? undefined : this.byAlias.get(alias);
  }
}

function definitionsOf(metrics: readonly Metric[]): Definition[] {
  return metrics.flatMap(({ name, alias = null, type, declaredType = null, value }): Definition[] => {
    if (name === undefined) return [];
    if (type !== 'Template' || value === null) return [[name, alias, type ?? declaredType]];
    return [[name, alias, type, definitionsOf((value as Template).metrics)]];
  });
}

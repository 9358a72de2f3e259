import { NO_BYTES } from '../base/bytes.js';
import type { Env } from '../base/env.js';
import { rendezvousPick } from '../base/rendezvous.js';
import { DEFAULT_GROUP } from '../config/services.js';
import { PHASE, type Placement } from '../contract/placement.js';
import {
  encodeStateRequest,
  readImportStatus,
  readPlacements,
  readTenants,
  STATE,
  STATE_REQUEST,
  type StateRequest,
} from '../contract/state.js';
import { FULLY_REPLICATED, SERVICE } from '../kv/keys.js';
import { randomU53 } from '../kv/replicated/identity.js';
import type { Directive } from '../rpc/traffic.js';
import { MoveStalled, type Sleep, TenantMove } from './moving.js';
import { askStores, type Stores } from './state-routes.js';

/** Where the sessions and retained messages of a tenant are that has been moved. Groups by name, '' for the default one. */
export interface TenantPlace {
  readonly tenant: string;
  readonly group: string;
  /** How many moves have brought it there. */
  readonly moves: number;
  /** The group that it is on its way to. */
  readonly to?: string;
  /** Records that have arrived there. */
  readonly copied?: number;
}

/** As `GET /traffic/places` has it. */
export interface PlacesReport {
  /** `storage.groups` of the asked node. */
  readonly groups: readonly string[];
  readonly places: readonly TenantPlace[];
}

export interface PlacesOptions {
  readonly env: Pick<Env, 'log' | 'random'>;
  /** By name, the default one among them. */
  readonly groups: ReadonlyMap<string, Stores>;
  readonly sleep: Sleep;
  /** Why not all nodes could use the group, in words. */
  readonly hindrance: (group: string) => string | undefined;
  /** Of `shoalmq traffic set`. */
  readonly directiveFor: (tenant: string) => Directive | undefined;
  /** Tenants are served by other groups than before. */
  readonly onChanged: (places: Iterable<TenantPlace>) => void;
}

/** Tenants that have ever been moved: each thread that serves clients has them all in memory. */
const PLACES_MAX = 10_000;

/**
 * Which group of stores keeps which tenant. The truth is in the groups' ranges of sessions (contract/placement.ts); this is
 * what one node has read there. It may be behind: stores refuse a tenant that they do not serve, so that harms nobody.
 */
export class Places {
  private readonly options: PlacesOptions;
  private readonly known = new Map<string, TenantPlace>();
  /** By group: up to which change it was read, and who leaves it. */
  private readonly read = new Map<string, { change: number; readonly leaving: Map<string, Placement> }>();

  constructor(options: PlacesOptions) {
    this.options = options;
    for (const group of options.groups.keys()) this.read.set(group, { change: 0, leaving: new Map() });
  }

  // -- Where tenants are ---------------------------------------------------------------------------------------

  /** Reads what has changed, from the groups that answer. */
  async refresh(): Promise<void> {
    await Promise.all([...this.read.keys()].map(group => this.lookAt(group)));
  }

  private async lookAt(group: string): Promise<void> {
    const read = this.read.get(group)!;
    for (;;) {
      const page = await this.placements(group, SERVICE.SESSIONS, read.change);
      if (page === undefined || page.placements.length === 0) return;
      // Another look may have come further meanwhile.
      if (page.change <= read.change) continue;
      read.change = page.change;
      for (const placement of page.placements) {
        if (placement.phase === PHASE.LEAVING) read.leaving.set(placement.tenant, placement);
        else read.leaving.delete(placement.tenant);
        this.learn(group, placement);
      }
      this.options.onChanged(this.known.values());
    }
  }

  private learn(group: string, { tenant, move, phase, to }: Placement): void {
    if (phase === PHASE.COMING || move <= this.placeOf(tenant).moves) return;
    const isLeaving = phase === PHASE.LEAVING;
    this.known.set(
      tenant,
      isLeaving ? { tenant, group, moves: move - 1, to } : { tenant, group: to, moves: move },
    );
  }

  private placeOf(tenant: string): TenantPlace {
    return this.known.get(tenant) ?? { tenant, group: '', moves: 0 };
  }

  async report(): Promise<PlacesReport> {
    await this.refresh();
    const places = await Promise.all([...this.known.values()].map(place => this.withProgress(place)));
    places.sort((one, other) => (one.tenant < other.tenant ? -1 : 1));
    return { groups: this.groups, places };
  }

  /** Without the default one. */
  get groups(): readonly string[] {
    return [...this.read.keys()].filter(group => group !== '');
  }

  private async withProgress(place: TenantPlace): Promise<TenantPlace> {
    const source = this.read.get(place.group)?.leaving.get(place.tenant)?.source;
    if (place.to === undefined || source === undefined) return place;
    let copied = 0;
    for (const service of FULLY_REPLICATED) {
      const answer = await this.ask(place.to, {
        kind: STATE_REQUEST.IMPORT,
        service,
        source,
        at: 0,
        piece: NO_BYTES,
      });
      if (answer !== undefined) copied += readImportStatus(answer).steps;
    }
    return { ...place, copied };
  }

  // -- Orders --------------------------------------------------------------------------------------------------

  /** Has the tenant moved, by whoever calls {@link finishMoves}. Gives the reason, in words, if it is not. */
  async place(tenant: string, group: string): Promise<string | undefined> {
    await this.refresh();
    const place = this.placeOf(tenant);
    if ((place.to ?? place.group) === group) return undefined;
    const refusal =
      this.objection(place, group) ?? (await this.unfit(place.group)) ?? (await this.unfit(group));
    if (refusal !== undefined) return refusal;
    const { log, random } = this.options.env;
    const plan = { tenant, move: place.moves + 1, to: group, source: randomU53(random) || 1 };
    try {
      if (!(await this.moveOf(place.group, plan).begin())) return BUSY;
    } catch (error) {
      if (!(error instanceof MoveStalled)) throw error;
      return `${error.message}; "shoalmq traffic places" shows whether the move begins all the same`;
    }
    log.info({ tenant, from: groupWords(place.group), to: groupWords(group) }, 'a tenant is being moved');
    await this.refresh();
    return undefined;
  }

  private objection({ tenant, moves, to }: TenantPlace, group: string): string | undefined {
    if (to !== undefined) return BUSY;
    if (moves === 0 && this.known.size >= PLACES_MAX)
      return `no more than ${PLACES_MAX} tenants can be placed`;
    const directed = this.directedTo(tenant) ?? group;
    if (directed !== group)
      return `a directive puts the tenant in ${groupWords(directed)}: change it with "shoalmq traffic set" or "unset"`;
    return this.options.hindrance(group);
  }

  /** A tenant that leaves is served by nobody until it has arrived, so no move begins that is known to get stuck. */
  private async unfit(group: string): Promise<string | undefined> {
    for (const service of FULLY_REPLICATED) {
      const state = (await this.placements(group, service, Number.MAX_SAFE_INTEGER))?.state;
      if (state === STATE.OLD)
        return `the stores of ${groupWords(group)} cannot move tenants yet: they can some seconds after all nodes run this release`;
      if (state !== STATE.OK)
        return `no majority of the stores of ${groupWords(group)} answers: see storage.keeps and "shoalmq cluster doctor"`;
    }
    return undefined;
  }

  // -- What one node does for all ------------------------------------------------------------------------------

  /** One after the other; what stalls is left for the next time. */
  async finishMoves(): Promise<void> {
    const { log } = this.options.env;
    for (const [group, { leaving }] of this.read)
      for (const plan of [...leaving.values()]) {
        if (!this.read.has(plan.to)) continue;
        const fields = { tenant: plan.tenant, from: groupWords(group), to: groupWords(plan.to) };
        try {
          await this.moveOf(group, plan).finish();
          log.info(fields, 'a tenant has been moved');
        } catch (error) {
          if (!(error instanceof MoveStalled)) throw error;
          log.info({ ...fields, why: error.message }, 'the move of a tenant is not finished yet');
        }
        await this.refresh();
      }
  }

  /** Moves those that have stored something elsewhere than a directive wants, one at a time. */
  async followDirectives(): Promise<void> {
    for (const group of this.read.keys())
      for (const service of FULLY_REPLICATED)
        for await (const tenant of this.tenants(group, service)) {
          const wanted = this.directedTo(tenant);
          if (wanted === undefined || wanted === this.placeOf(tenant).group) continue;
          const why = await this.place(tenant, wanted);
          if (why === undefined) await this.finishMoves();
          else this.options.env.log.debug({ tenant, why }, 'a tenant cannot follow its directive yet');
        }
  }

  /** Undefined without a directive, and for one that names a group which is not one of stores. */
  private directedTo(tenant: string): string | undefined {
    const weights = this.options.directiveFor(tenant)?.weights ?? {};
    const groups = Object.keys(weights);
    if (!groups.every(group => this.read.has(group))) return undefined;
    return rendezvousPick(tenant, groups, group => weights[group]!);
  }

  private moveOf(group: string, plan: Omit<Placement, 'phase'>): TenantMove {
    const { groups, sleep } = this.options;
    return new TenantMove(plan, groups.get(group)!, groups.get(plan.to)!, sleep);
  }

  // -- Questions to a group ------------------------------------------------------------------------------------

  private async *tenants(group: string, service: number): AsyncGenerator<string> {
    for (let after: string | undefined = ''; after !== undefined; ) {
      const answer = await this.ask(group, { kind: STATE_REQUEST.TENANTS, service, after });
      const page: readonly string[] = answer === undefined ? [] : readTenants(answer);
      yield* page;
      after = page.at(-1);
    }
  }

  private async placements(group: string, service: number, since: number) {
    const answer = await this.ask(group, { kind: STATE_REQUEST.PLACEMENTS, service, since });
    return answer && readPlacements(answer);
  }

  private async ask(group: string, ask: StateRequest) {
    const stores = this.options.groups.get(group);
    const asked = stores && (await askStores(stores, undefined, encodeStateRequest(ask)));
    return asked?.kind === 'answer' ? asked.reader : undefined;
  }
}

const BUSY = 'the tenant is being moved elsewhere: wait until that is done';

export function groupWords(group: string): string {
  return group === '' ? DEFAULT_GROUP : group;
}

import { z } from 'zod';
import { DEFAULT_GROUP } from '../../../broker/config/services.js';
import type { Directive } from '../../../cluster/rpc/traffic.js';
import { NO_BYTES } from '../../../common/base/bytes.js';
import { type Data, model, texts } from '../../../common/base/data.js';
import type { Env } from '../../../common/base/env.js';
import { rendezvousPick } from '../../../common/base/rendezvous.js';
import { PHASE, type Placement } from '../../../common/contract/placement.js';
import {
  encodeStateRequest,
  readImportStatus,
  readPlacements,
  readTenants,
  STATE,
  STATE_REQUEST,
  type StateRequest,
} from '../../../common/contract/state.js';
import { SERVICE, TENANT_SERVICES } from '../../../storage/kv/keys.js';
import { randomU53 } from '../../../storage/kv/replicated/identity.js';
import { requestFromStores, type Stores } from '../storage/store-requests.js';
import { MoveStalled, type Sleep, TenantMove } from './moving.js';

const placeSchema = model('TenantPlace', {
  tenant: z.string(),
  group: z.string(),
  moves: z.int().describe('The moves that the tenant has completed.'),
  to: z.string().optional().describe('The destination, while the tenant is being moved.'),
  copied: z.int().optional().describe('The records that have reached the destination so far.'),
  copiedBytes: z.int().optional().describe('The bytes that the present attempt has copied.'),
});
export type TenantPlace = Data<typeof placeSchema>;

export const placesSchema = model('Places', {
  groups: texts.describe('The value of storage.groups on the asked node.'),
  places: z.array(placeSchema),
});
export type PlacesReport = Data<typeof placesSchema>;

export interface PlacesOptions {
  readonly env: Pick<Env, 'log' | 'random'>;
  /** The stores of each group by group name, including the default group. */
  readonly groups: ReadonlyMap<string, Stores>;
  readonly sleep: Sleep;
  /** Returns the reason why some node cannot use the group, or undefined if all can. */
  readonly hindrance: (group: string) => string | undefined;
  /** Returns the directive of `shoalmq traffic set` that applies to a tenant. */
  readonly directiveFor: (tenant: string) => Directive | undefined;
  /** Asks all nodes for their `copiedBytesOf`, because any of them may be the one that moves tenants. */
  readonly requestCopiedBytes: (tenant: string) => Promise<number | undefined>;
  /** Reports that some tenants are now served by other groups. */
  readonly onChanged: (places: Iterable<TenantPlace>) => void;
}

/** Limits the tenants that have ever been moved, because every mqtt thread keeps all of them in memory. */
const PLACES_MAX = 10_000;

/**
 * Caches which store group has each tenant. The authoritative records are in the groups' session ranges
 * (contract/placement.ts). A stale cache does no harm, because stores refuse a tenant that they do not serve.
 */
export class Places {
  private readonly options: PlacesOptions;
  private readonly known = new Map<string, TenantPlace>();
  /** For each group, the number of the last change that was read and the tenants that are moving out. */
  private readonly read = new Map<string, { change: number; readonly leaving: Map<string, Placement> }>();
  private running: TenantMove | undefined;

  constructor(options: PlacesOptions) {
    this.options = options;
    for (const group of options.groups.keys()) this.read.set(group, { change: 0, leaving: new Map() });
  }

  // -- Where tenants are ---------------------------------------------------------------------------------------

  /** Reads the changed placements from every group that answers. */
  async refresh(): Promise<void> {
    await Promise.all([...this.read.keys()].map(group => this.refreshGroup(group)));
  }

  private async refreshGroup(group: string): Promise<void> {
    const read = this.read.get(group)!;
    for (;;) {
      const page = await this.placements(group, SERVICE.SESSIONS, read.change);
      if (page === undefined || page.placements.length === 0) return;
      // A concurrent refresh may already have read this page.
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

  /** The names of the groups, without the default group. */
  get groups(): readonly string[] {
    return [...this.read.keys()].filter(group => group !== '');
  }

  private async withProgress(place: TenantPlace): Promise<TenantPlace> {
    const source = this.read.get(place.group)?.leaving.get(place.tenant)?.source;
    if (place.to === undefined || source === undefined) return place;
    let copied = 0;
    for (const service of TENANT_SERVICES) {
      const response = await this.request(place.to, {
        kind: STATE_REQUEST.IMPORT,
        service,
        source,
        at: 0,
        piece: NO_BYTES,
      });
      if (response !== undefined) copied += readImportStatus(response).steps;
    }
    return { ...place, copied, copiedBytes: await this.options.requestCopiedBytes(place.tenant) };
  }

  /** Returns undefined unless this node is moving the tenant. */
  copiedBytesOf(tenant: string): number | undefined {
    return this.running?.plan.tenant === tenant ? this.running.copiedBytes : undefined;
  }

  // -- Orders --------------------------------------------------------------------------------------------------

  /**
   * Starts moving a tenant, or returns the reason why it cannot. The node that calls {@link finishMoves} completes the
   * move.
   */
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
      return `${error.message}; "shoalmq traffic places" shows whether the move has started anyway`;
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

  /**
   * Returns why a group cannot take part in a move now. Nobody serves a tenant during its move, so a move that would
   * get stuck must not start.
   */
  private async unfit(group: string): Promise<string | undefined> {
    for (const service of TENANT_SERVICES) {
      const state = (await this.placements(group, service, Number.MAX_SAFE_INTEGER))?.state;
      if (state !== STATE.OK)
        return `no majority of the stores of ${groupWords(group)} answers: see storage.keeps and "shoalmq cluster doctor"`;
    }
    return undefined;
  }

  // -- Work that one node does for the cluster -----------------------------------------------------------------

  /** Completes the pending moves one at a time. A move that stalls is resumed by the next call. */
  async finishMoves(): Promise<void> {
    const { log } = this.options.env;
    for (const [group, { leaving }] of this.read)
      for (const plan of [...leaving.values()]) {
        if (!this.read.has(plan.to)) continue;
        const fields = { tenant: plan.tenant, from: groupWords(group), to: groupWords(plan.to) };
        try {
          this.running = this.moveOf(group, plan);
          await this.running.finish();
          log.info(fields, 'a tenant has been moved');
        } catch (error) {
          if (!(error instanceof MoveStalled)) throw error;
          log.info({ ...fields, why: error.message }, 'the move of a tenant is not finished yet');
        } finally {
          this.running = undefined;
        }
        await this.refresh();
      }
  }

  /** Moves the tenants whose data is not in the group that their directive selects, one at a time. */
  async followDirectives(): Promise<void> {
    for (const group of this.read.keys())
      for (const service of TENANT_SERVICES)
        for await (const tenant of this.tenants(group, service)) {
          const wanted = this.directedTo(tenant);
          if (wanted === undefined || wanted === this.placeOf(tenant).group) continue;
          const reason = await this.place(tenant, wanted);
          if (reason === undefined) await this.finishMoves();
          else
            this.options.env.log.debug({ tenant, why: reason }, 'a tenant cannot follow its directive yet');
        }
  }

  /**
   * Returns the group that a directive selects for the tenant. Returns undefined if there is no directive, or if it
   * names a group that is not a store group.
   */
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

  // -- Requests to a group -------------------------------------------------------------------------------------

  private async *tenants(group: string, service: number): AsyncGenerator<string> {
    for (let after: string | undefined = ''; after !== undefined;) {
      const response = await this.request(group, { kind: STATE_REQUEST.TENANTS, service, after });
      const page: readonly string[] = response === undefined ? [] : readTenants(response);
      yield* page;
      after = page.at(-1);
    }
  }

  private async placements(group: string, service: number, since: number) {
    const response = await this.request(group, { kind: STATE_REQUEST.PLACEMENTS, service, since });
    return response && readPlacements(response);
  }

  private async request(group: string, request: StateRequest) {
    const stores = this.options.groups.get(group);
    const requested = stores && (await requestFromStores(stores, undefined, encodeStateRequest(request)));
    return requested?.kind === 'answer' ? requested.reader : undefined;
  }
}

const BUSY = 'the tenant is being moved elsewhere: wait until that is done';

export function groupWords(group: string): string {
  return group === '' ? DEFAULT_GROUP : group;
}

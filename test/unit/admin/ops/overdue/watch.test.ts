import { expect, it } from 'vitest';
import type { NodeRequestSpec } from '../../../../../src/admin/control/nodes.js';
import { Watch } from '../../../../../src/admin/ops/overdue/watch.js';
import { Fleet, HOUR, MINUTE } from '../../../../support/unit/admin/ops/overdue/fleet.js';

type Handlers = Record<'state' | 'copy', NodeRequestSpec<object, unknown>>;

/** Three watches over one fleet, whose requests to each other are plain calls. */
class Watches {
  readonly fleet = new Fleet(3);
  readonly all: Watch[];
  /** Each event as its node, its client and its name. */
  events: string[] = [];
  /** The requests of other nodes to this one fail. */
  slow: number | undefined;
  /** This many further requests to copy succeed. */
  copiesLeft = Number.POSITIVE_INFINITY;
  private readonly handlers: Handlers[] = [];

  constructor() {
    this.fleet.setRules({ '': MINUTE });
    this.all = this.fleet.nodes.map(({ id }) => this.start(id));
  }

  start(at: number): Watch {
    const { fleet } = this;
    const { records, name } = fleet.nodes[at];
    const nodes = { serve: (_: string, handlers: Handlers) => this.serve(at, handlers) };
    const devices = { records, rules: fleet.rules, survey: () => fleet.survey() };
    const report = events => this.events.push(...events.map(one => `${name} ${one.clientid} ${one.event}`));
    return new Watch(nodes as never, devices as never, { node: name, dateOf: Number, report } as never);
  }

  open(...order: number[]): void {
    for (const at of order) {
      this.fleet.nowMs++;
      this.all[at].setCandidate(true);
    }
  }

  /** Lets these nodes tick at the same time, and returns their events. */
  async tick(nodes = [0, 1, 2]): Promise<string[]> {
    this.events = [];
    this.fleet.nowMs += 10_000;
    await Promise.all(nodes.map(at => this.all[at].tick()));
    return this.events;
  }

  kill(...ids: string[]): void {
    for (const id of ids) this.fleet.visit(id, 2);
    this.fleet.nowMs += HOUR;
  }

  get sizes(): number[] {
    return this.fleet.nodes.map(({ records }) => records.reported.sinceMs.size);
  }

  private serve(self: number, own: Handlers) {
    const { handlers } = this;
    handlers[self] = own;
    const isSilent = (id: number) => id === this.slow && id !== self;
    const requestAll = async () => {
      const all = handlers.map(({ state }, id) => ({ id, isSelf: id === self, value: state.handle({}) }));
      const silent = all.filter(({ id }) => isSilent(id)).map(() => ({ failure: { kind: 'deadline' } }));
      return { responses: all.filter(({ id }) => !isSilent(id)), silent };
    };
    const request = async (id: number, body: object) =>
      this.copiesLeft-- > 0 ? { kind: 'ok', value: handlers[id].copy.handle(body) } : { kind: 'deadline' };
    return { state: { requestAll }, copy: { request } };
  }
}

it('the longest candidate reports, and its successor reports only what is new', async () => {
  const watches = new Watches();
  watches.open(1, 2, 0);
  watches.kill('lamp');
  expect(await watches.tick()).toEqual(['b lamp overdue']);
  watches.all[1].setCandidate(false);
  expect(await watches.tick()).toEqual([]);
  watches.fleet.visit('lamp');
  expect(await watches.tick()).toEqual(['c lamp returned']);
  expect(watches.sizes).toEqual([0, 0, 0]);
});

it('a node with an old copy waits for a starting node with a newer one', async () => {
  const watches = new Watches();
  watches.open(0);
  watches.kill('lamp');
  expect(await watches.tick([0])).toEqual(['a lamp overdue']);
  watches.fleet.nodes[1].records.reported.clear();
  for (const at of [0, 1, 2]) watches.all[at] = watches.start(at);
  watches.open(1);
  expect([await watches.tick([1]), watches.sizes]).toEqual([[], [1, 0, 1]]);
  watches.open(2, 0);
  expect([await watches.tick(), watches.sizes]).toEqual([[], [1, 1, 1]]);
});

it('a slow answer of the checking node repeats no event, and a long silence does not stop the checks', async () => {
  const watches = new Watches();
  watches.open(0, 1, 2);
  watches.slow = 0;
  watches.kill('lamp');
  expect(await watches.tick()).toEqual(['a lamp overdue']);
  watches.kill('pump');
  expect([await watches.tick([1, 2]), await watches.tick([1, 2])]).toEqual([[], ['b pump overdue']]);
});

it('a copy that has broken off is replaced whole, and its node does not check meanwhile', async () => {
  const watches = new Watches();
  watches.open(0, 1, 2);
  watches.kill(...Array.from({ length: 150 }, (_, at) => String(at).padEnd(1_000, '.')));
  watches.copiesLeft = 2;
  expect(await watches.tick([0])).toHaveLength(150);
  expect(watches.sizes[1]).toBeLessThan(150);
  watches.copiesLeft = Number.POSITIVE_INFINITY;
  expect([await watches.tick(), watches.sizes]).toEqual([[], [150, 150, 150]]);
});

import { describe, expect, it } from 'vitest';
import { Claims } from '../../../src/broker/session-dict/claims.js';
import { HostLinks, InboundLink } from '../../../src/broker/session-dict/links.js';
import { BATCH_VERSION } from '../../../src/broker/session-dict/messages.js';
import { Registrar } from '../../../src/broker/session-dict/registrar.js';
import { SessionDict } from '../../../src/broker/session-dict/session-dict.js';
import { SEED } from '../../support/seed.js';
import { IDS_SCENARIOS, playIds } from '../../support/sim/client-ids/scenarios.js';
import { mustHold, mustRepeat } from '../../support/sim/replay.js';

/** The number of further seeds that the release tests play of a scenario, if it is more than one. */
const LONG_SEEDS: Readonly<Record<string, number>> = { 'ids-chaos': 20 };
/** Mutants play the fixed seeds 1 to this, because not every seed exposes every mutant. */
const SEEDS_OF_A_MUTANT = 12;
/** These scenarios take seconds each, so only the release tests play them. */
const EXPENSIVE: ReadonlySet<string> = new Set(['race', 'ids-split']);

function scenario(name: string) {
  return IDS_SCENARIOS.find(one => one.name === name)!;
}

describe('client ids in a cluster', () => {
  for (const one of IDS_SCENARIOS) {
    const { name, hosts, about } = one;
    const play = (seed: number) =>
      mustHold(playIds(one, { seed, hosts }), `--suite client-ids --scenario ${name} --seed ${seed}`);
    it(`${name}: ${about}`, { tags: EXPENSIVE.has(name) ? ['long'] : [] }, () => play(SEED));
    it(`${name}, with further seeds`, { tags: 'long' }, () => {
      for (let at = 1; at <= (LONG_SEEDS[name] ?? 1); at++) play(SEED + at);
    });
  }

  it('are played the same way each time', { tags: 'long' }, async () => {
    await mustRepeat(seed => playIds(scenario('ids-chaos'), { seed, hosts: 3 }));
  });
});

type Methods = Record<string, (...args: never[]) => unknown>;

interface Mutant {
  readonly about: string;
  readonly of: { readonly prototype: object };
  readonly method: string;
  /** Builds the broken method from the correct one. */
  readonly put: (right: (...args: unknown[]) => unknown) => (this: never, ...args: never[]) => unknown;
  readonly scenario: string;
}

/** Each mutant breaks one rule of the session dictionary, to show that the simulation would notice. */
const MUTANTS: readonly Mutant[] = [
  {
    about: 'a registrar grants a claim without closing the other connections',
    of: Registrar,
    method: 'close',
    put: () => () => undefined,
    scenario: 'takers',
  },
  {
    about: 'a newcomer does not wait until the others have gone',
    of: Claims,
    method: 'claim',
    put: right =>
      function (
        this: { waiting: Map<number, { awaitsRegistrar: boolean; owner: object }>; settle(of: object): void },
        ...args
      ) {
        right.apply(this, args);
        for (const waiting of [...this.waiting.values()]) {
          waiting.awaitsRegistrar = false;
          this.settle(waiting.owner);
        }
      },
    scenario: 'takers',
  },
  {
    about: 'connections are not registered with their new registrars',
    of: Claims,
    method: 'moveRegistration',
    put: () => () => undefined,
    scenario: 'ids-split',
  },
  {
    about: 'the oldest stays',
    of: Registrar,
    method: 'claim',
    put: right =>
      function (this: never, entry: never, inbound: never, claim: { sinceMs: number }) {
        return right.call(this, entry, inbound, { ...claim, sinceMs: -claim.sinceMs });
      },
    scenario: 'takers',
  },
  {
    about: 'clients wait for a registrar that does not answer',
    of: SessionDict,
    method: 'tick',
    put: () =>
      function (this: { registrars: { wake(): void } }) {
        this.registrars.wake();
      },
    scenario: 'ids-chaos',
  },
  {
    about: 'the messages of a host from before it was cut off still count',
    of: HostLinks,
    method: 'forget',
    put: () =>
      function (this: { inboundLinks: Map<number, unknown> }, inbound: { host: number }) {
        this.inboundLinks.delete(inbound.host);
      },
    scenario: 'ids-chaos',
  },
  {
    about: 'a batch without an answer is not sent again',
    of: HostLinks,
    method: 'onResponse',
    put: right =>
      function (this: never, link: never, answer: never) {
        return right.call(this, link, answer ?? EMPTY_RESPONSE);
      },
    scenario: 'ids-chaos',
  },
  {
    about: 'a batch that was late makes its connections young',
    of: InboundLink,
    method: 'lateMs',
    put: () => () => 0,
    scenario: 'ids-late',
  },
];

/** A response with status OK and no messages. */
const EMPTY_RESPONSE = Uint8Array.of(BATCH_VERSION, 0, 0);

it('each mutant replaces a method that exists', () => {
  expect(MUTANTS.filter(({ of, method }) => !(method in of.prototype))).toEqual([]);
});

describe('variants that break a rule are caught', { tags: 'long' }, () => {
  for (const { about, of, method, put, scenario: name } of MUTANTS) {
    it(about, () => {
      const methods = of.prototype as Methods;
      const right = methods[method]!;
      methods[method] = put(right as never);
      try {
        let failure: string | undefined;
        for (let seed = 1; seed <= SEEDS_OF_A_MUTANT && failure === undefined; seed++)
          failure = playIds(scenario(name), { seed, hosts: 4 }).failure;
        expect(failure).toMatch(/^(one |the |nothing |everybody )/);
      } finally {
        methods[method] = right;
      }
    });
  }
});

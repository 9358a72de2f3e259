/**
 * One thread admits clients for two tenants that compete for the entries of its `AdmissionTables`, and releases tenants.
 * The other asks for the totals of one tenant. A total must be one that the tenant has had during the question.
 */
import { deepStrictEqual, ok } from 'node:assert';
import {
  AdmissionTables,
  admissionTablesMemory,
  TenantAdmissions,
} from '../../../src/broker/tenants/admissions.js';
import { AMOUNT } from '../../../src/broker/tenants/tenants.js';
import { hashKeys } from '../../../src/common/topic/hash.js';
import { Progress, type Protocol, sequences, statesOf } from './protocol.js';

const KEYS = hashKeys(7);
const NOW_MS = 5000;
/** The tenant `b` holds so much that a total of `a` with its amounts stands out. */
const STEPS = { a: 1, b: 100 };
type Tenant = keyof typeof STEPS;

type Op = `${'admit' | 'release'} ${Tenant}`;
/** The number of each tenant's admissions since its release. */
type State = Readonly<Record<Tenant, number>>;

interface Case {
  readonly program: Op[];
  /** The threads hold connections themselves, and the stores count persistent sessions. */
  readonly amount: 'CONNECTIONS' | 'PERSISTENT_SESSIONS';
}

const NONE: State = { a: 0, b: 0 };

function apply(state: State, op: Op): State {
  const [verb, tenant] = op.split(' ') as [string, Tenant];
  return { ...state, [tenant]: verb === 'admit' ? state[tenant] + 1 : 0 };
}

function opsAfter(before: readonly Op[]): Op[] {
  const state = before.reduce(apply, NONE);
  return (['a', 'b'] as const).flatMap((name): Op[] =>
    state[name] > 0 ? [`admit ${name}`, `release ${name}`] : [`admit ${name}`],
  );
}

export const PROTOCOL: Protocol<Case> = {
  allowsRaces: false,
  cases: size =>
    sequences(size - 1, opsAfter).flatMap((program): Case[] => [
      { program, amount: 'CONNECTIONS' },
      { program, amount: 'PERSISTENT_SESSIONS' },
    ]),
  scenarioOf({ program, amount }) {
    const memory = admissionTablesMemory(2);
    const progress = new Progress();
    const states = statesOf(NONE, program, apply);
    const tables = new AdmissionTables(memory, 0, KEYS);
    const reader = new TenantAdmissions(new AdmissionTables(memory, 1, KEYS), 'a');
    const total = () => reader.total(AMOUNT[amount], 0, NOW_MS);
    return {
      threads: [
        () => {
          const entries: Partial<Record<Tenant, TenantAdmissions>> = {};
          for (const [at, op] of program.entries()) {
            const tenant = op.at(-1) as Tenant;
            const [before, after] = [states[at]![tenant], states[at + 1]![tenant]];
            if (before === 0) entries[tenant] = new TenantAdmissions(tables, tenant);
            if (after === 0) entries[tenant]!.release();
            else if (amount === 'CONNECTIONS')
              entries[tenant]!.setHeld(AMOUNT[amount], after * STEPS[tenant]);
            else entries[tenant]!.addStored(AMOUNT[amount], STEPS[tenant] - 1, NOW_MS);
            progress.finish(0, at + 1);
          }
        },
        () => {
          const [found, meanwhile] = progress.during(0, states, total);
          ok(
            meanwhile.some(({ a }) => a === found),
            `the tenant never had a total of ${found}`,
          );
        },
      ],
      judge: () => deepStrictEqual(total(), states.at(-1)!.a),
    };
  },
};

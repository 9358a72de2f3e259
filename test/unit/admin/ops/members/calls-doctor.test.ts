import { describe, expect, it } from 'vitest';
import { callFindings, elsewhere, isUnreachable } from '../../../../../src/admin/ops/members/calls-doctor.js';
import type { NodeContact, NodeContacts, NodeReport } from '../../../../../src/admin/ops/members/contacts.js';
import { contactsOf } from '../../../../../src/admin/ops/members/contacts.js';
import type { Reached } from '../../../../../src/admin/ops/members/reach.js';
import type { RpcFailure } from '../../../../../src/cluster/rpc/failure.js';
import type { ServerRow } from '../../../../../src/cluster/rpc/service-view.js';
import { LOAD, member, NOW_MS, report } from '../../../../support/unit/admin/ops/members/member-rows.js';

const B = member('b');
const PORT = '10.0.0.98:4801';
const FAILURE: RpcFailure = { kind: 'unavailable', detail: 'no connection to server 98' };

function peer(change: Partial<NodeContact> = {}): NodeContact {
  return { address: PORT, isDraining: false, isBroken: false, answer: undefined, ...change };
}

function answering(host: number, ...findings: string[]): NodeContact {
  const told: NodeReport = {
    ...LOAD,
    host,
    name: 'x',
    version: '1',
    health: 0,
    findings,
    findingsTotal: findings.length,
    settings: [],
  };
  return peer({ answer: { kind: 'ok', value: told } });
}

function findings(of: NodeContact, change: Parameters<typeof member>[1] = {}, tcp?: Reached) {
  const reached = new Map(tcp === undefined ? [] : [[PORT, tcp]]);
  const host = member('b', change);
  return callFindings({ report: report([host]), reached, contacts: new Map([[host.id, of]]) });
}

describe('a host that calls do not reach', () => {
  it('is reported with its port and the result of a TCP probe', () => {
    const [found, ...others] = findings(peer({ answer: FAILURE }), {}, 'refused');
    expect(others).toEqual([]);
    expect(found).toEqual({
      severity: 'wrong',
      what: `Gossip reaches b (${B.address}), but its RPC port ${PORT} does not answer (unavailable: no connection to server 98). Its machine answers, but nothing listens on that port.`,
      remedy: expect.stringContaining('rpc.port'),
    });
    expect(findings(peer({ answer: FAILURE }), {}, 'open')[0]!.remedy).toContain('rpc.tls');
    expect(findings(peer({ answer: FAILURE }), {}, 'silent')[0]!.remedy).toContain('Let TCP through');
  });

  it('is reported from the connection state when no host was asked', () => {
    expect(findings(peer({ isBroken: true }))).toMatchObject([
      {
        severity: 'wrong',
        what: `Gossip reaches b (${B.address}), but its RPC port ${PORT} does not answer.`,
      },
    ]);
    expect(findings(peer())).toEqual([]);
  });

  it('is not reported when gossip fails too, when it is shutting down, or when it answers', () => {
    expect(findings(peer({ answer: FAILURE }), { state: 'suspect' })).toEqual([]);
    expect(findings(peer({ answer: FAILURE, isDraining: true }))).toEqual([]);
    // It answers again, whatever became of an earlier connection.
    expect(findings({ ...answering(B.id), isBroken: true })).toEqual([]);
  });

  it('gets a note if it announces no services, unless it has just joined', () => {
    const silent = peer({ address: undefined, answer: { kind: 'server-not-found', detail: '' } });
    expect(findings(silent)).toMatchObject([
      { severity: 'note', what: expect.stringContaining('no services') },
    ]);
    expect(findings(silent, { sinceMs: NOW_MS - 4_000 })).toEqual([]);
    expect(isUnreachable(silent)).toBe(false);
  });
});

describe('a finding of other nodes', () => {
  const c = member('c');
  const lostWords = 'd (10.0.0.100:4800) is lost for 12 s.';
  const asked = (contacts: NodeContacts) => ({ report: report([B, c]), reached: new Map(), contacts });

  it('is reported once, with the names of the nodes that made it', () => {
    const peers = new Map([
      [B.id, answering(B.id, lostWords, 'Other.')],
      [c.id, answering(c.id, lostWords.replace('12 s', '2 min'))],
    ]);
    expect(elsewhere(asked(peers), [])).toEqual([
      {
        severity: 'wrong',
        what: `Seen from b, c: ${lostWords}`,
        remedy: '"shoalmq cluster doctor" on b says what to do.',
      },
      { severity: 'wrong', what: 'Seen from b: Other.', remedy: expect.any(String) },
    ]);
  });

  it('is not repeated when this node made it too, with more detail', () => {
    const own = [
      { what: 'd (10.0.0.100:4800) is lost for 3 h. Something answers by TCP.', remedy: '' },
      {
        what: `Gossip reaches c (x), but its RPC port y does not answer (deadline: late). More.`,
        remedy: '',
      },
    ].map(words => ({ severity: 'wrong' as const, ...words }));
    const told = [lostWords, 'Gossip reaches c (x), but its RPC port y does not answer.'];
    expect(elsewhere(asked(new Map([[B.id, answering(B.id, ...told)]])), own)).toEqual([]);
  });

  it('is stripped of control characters, and their number is bounded', () => {
    const many = Array.from({ length: 100 }, (_, at) => `Thing number ${at}.`);
    expect(elsewhere(asked(new Map([[B.id, answering(B.id, ...many)]])), [])).toHaveLength(32);
    const [bad] = elsewhere(asked(new Map([[B.id, answering(B.id, 'a\u001b[31m')]])), []);
    expect(bad!.what).toBe('Seen from b: a?[31m');
  });
});

describe('peersOf', () => {
  it('combines the hosts, their announcements and their reports', () => {
    const announcement = {
      id: '98',
      address: PORT,
      groups: [],
      attributes: {},
      version: '1',
      draining: true,
    };
    const row: ServerRow = {
      announcement,
      host: 98,
      isLocal: false,
      brokenForMs: 5,
      underWay: 0,
      begun: 0,
      failed: 0,
    };
    const peers = contactsOf([97, 98], [row, { ...row, host: 99 }], new Map([[97, FAILURE]]));
    expect([...peers]).toEqual([
      [97, { address: undefined, isDraining: false, isBroken: false, answer: FAILURE }],
      [98, { address: PORT, isDraining: true, isBroken: true, answer: undefined }],
    ]);
  });
});

/** Reading is not taking: the rights of the members of shared groups and queues. */
import { describe, expect, it } from 'vitest';
import { QUEUE_FRAME } from '../../../../src/common/contract/queues.js';
import { Members } from '../../../../src/integrations/queue/members.js';
import { fileWith, startRig, startRulesRig } from '../../../support/unit/broker/auth/chain/rig.js';
import type { TestClient } from '../../../support/unit/broker/mqtt/test-client.js';

const WHOLE = '$share/bills/meters/#';
const READ = 'allow subscribe meters/#';

/** Gives a rig the members of queues. `takers` has the filters of those that would get jobs. */
function withQueues<Rig extends Awaited<ReturnType<typeof startRig>>>(rig: Rig) {
  const shard = rig.broker.shards[0]!;
  const takers = new Map<number, string>();
  const members = new Members(shard, { random: { u32: () => 1 } }, (_, id, report) => {
    if (report.kind === QUEUE_FRAME.STATUS && report.window > 0) takers.set(id, report.filter);
    else takers.delete(id);
  });
  shard.sessions.queueMembers = members;
  const declare = (filter = 'meters/#') => {
    shard.sessions.queues = new Map([['default', new Map([['bills', filter]])]]);
    members.onQueuesChanged();
    rig.broker.pump();
  };
  return { ...rig, declare, takers: () => [...takers.values()] };
}

describe('a SUBSCRIBE', () => {
  it.each([
    [[READ], WHOLE, false],
    [[READ], '$queue/bills', false],
    [[READ], '$share/bills/meters/1', false],
    [['allow subscribe #'], '$share/bills/#', false],
    [['allow all meters/1'], '$share/bills/meters/1', false],
    [[READ, 'allow subscribe $queue/other'], WHOLE, false],
    [[READ, 'allow subscribe $queue/bills'], WHOLE, true],
    [[READ, 'allow subscribe $queue/bills'], '$share/bills/meters/1', true],
    [['allow all meters/#'], '$queue/bills', true],
    [['allow all #', 'deny subscribe $queue/#'], WHOLE, false],
    [['allow all #', 'deny subscribe $share/#'], '$queue/bills', false],
    [['allow all #', 'deny subscribe $queue/#'], '$share/plain/meters/#', true],
    [[READ], '$share/plain/meters/#', true],
    [[READ, 'deny all #'], '$share/plain/meters/#', true],
    [[READ, 'deny subscribe $share/#'], '$share/plain/meters/#', false],
    [[READ, 'deny subscribe $share/#'], '$oshare/plain/meters/#', false],
    [[READ, 'deny subscribe $oshare/#'], '$oshare/plain/meters/#', false],
    [[READ, 'deny subscribe $share/#'], 'meters/#', true],
    [[READ, 'allow subscribe $share/plain/#', 'deny subscribe $share/#'], '$share/plain/meters/#', true],
  ])('with %j to %s is granted: %s', async (rules, filter, isGranted) => {
    const rig = withQueues(await startRulesRig());
    rig.declare();
    rig.grant('ann', ...rules);
    expect(await rig.subscribe(await rig.login('ann', 'secret'), filter)).toBe(isGranted);
    expect(rig.takers()).toHaveLength(isGranted && filter.includes('bills') ? 1 : 0);
  });

  it('needs no rule where none apply, and is not refused by a denial of everything else', async () => {
    const open = withQueues(await startRig({}));
    open.declare();
    expect(await open.subscribe(await open.login(), WHOLE)).toBe(true);
    const rig = await startRulesRig();
    rig.grant('ann', READ, { permission: 'deny', action: 'all' });
    expect(await rig.subscribe(await rig.login('ann', 'secret'), '$share/plain/meters/#')).toBe(true);
  });

  it.each(['refuse', 'filter'])('obeys an ACL file if wider subscriptions are set to %s', async wider => {
    const aclFile = fileWith('topic read meters/#\ntopic deny $share/closed/#\npattern read $queue/%c\n');
    const rig = withQueues(await startRig({ aclFile, widerSubscriptions: wider }));
    rig.declare();
    const viewer = await rig.login();
    expect(await rig.subscribe(viewer, WHOLE)).toBe(false);
    expect(await rig.subscribe(viewer, '$share/closed/meters/#')).toBe(false);
    expect(await rig.subscribe(viewer, '$share/plain/meters/#')).toBe(true);
    expect(await rig.subscribe(await rig.login(undefined, undefined, { clientId: 'bills' }), WHOLE)).toBe(
      true,
    );
  });

  it.each([
    ['allow', 'deny', true],
    ['deny', 'allow', true],
    ['deny', 'deny', false],
    [500, 'deny', false],
  ])(
    'asks a server, which answers %s for the queue and %s for publishing',
    async (queue, jobs, isGranted) => {
      const rig = withQueues(await startRulesRig(topic => (topic === '$queue/bills' ? queue : jobs)));
      rig.declare();
      rig.grant('ann', READ);
      expect(await rig.subscribe(await rig.login('ann', 'secret'), WHOLE)).toBe(isGranted);
      await rig.until(() => expect(rig.takers()).toHaveLength(isGranted ? 1 : 0));
    },
  );
});

describe.each([
  ['stored rules', undefined],
  ['a server', () => 'deny'],
])('an existing subscription under %s', (_, answer) => {
  const SESSION = { clientId: 'ann', clean: false, expiry: 3600 };
  async function start(...rules: string[]) {
    const rig = withQueues(await startRulesRig(answer));
    rig.grant('ann', ...rules);
    const filtersOf = ({ clientId }: TestClient) => [
      ...[
        ...rig.broker.shards[0]!.sessions.from({ tenant: 'default', clientId }),
      ][0]!.subscriptions.filters(),
    ];
    const sees = (client: TestClient, filters: string[]) =>
      rig.until(() => expect([filtersOf(client), rig.takers().length]).toEqual([filters, filters.length]));
    return { ...rig, sees, ann: await rig.login('ann', 'secret', SESSION) };
  }

  it('does not join a queue that is declared later, until it has the rule', async () => {
    const { ann, ...rig } = await start(READ);
    expect(await rig.subscribe(ann, WHOLE)).toBe(true);
    rig.declare();
    expect(rig.takers()).toEqual([]);
    await rig.sees(ann, []);
    rig.grant('ann', READ, 'allow subscribe $queue/bills');
    await rig.sees(ann, [WHOLE]);
  });

  it.each([[[READ]], [['deny subscribe $share/#', 'allow all meters/#']]])(
    'leaves the queue when its rules become %j, also while it is away',
    async rules => {
      const { ann, ...rig } = await start('allow all meters/#');
      rig.declare();
      expect(await rig.subscribe(ann, WHOLE)).toBe(true);
      await rig.sees(ann, [WHOLE]);
      rig.grant('ann', ...rules);
      await rig.sees(ann, []);
      rig.grant('ann', 'allow all meters/#');
      await rig.sees(ann, [WHOLE]);
      ann.disconnect();
      rig.grant('ann', ...rules);
      const again = await rig.login('ann', 'secret', SESSION);
      expect([again.connack.sessionPresent, rig.takers()]).toEqual([true, []]);
      await rig.sees(again, []);
    },
  );

  it('leaves a queue whose filter has become wider than its right to publish', async () => {
    const { ann, ...rig } = await start('allow all meters/#');
    rig.declare();
    expect(await rig.subscribe(ann, WHOLE)).toBe(true);
    await rig.sees(ann, [WHOLE]);
    rig.declare('#');
    await rig.sees(ann, []);
  });
});

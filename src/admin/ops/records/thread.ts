import { isClustered } from '../../../broker/config/cluster.js';
import { RecordsGate, type RecordsStatus } from '../../../broker/mqtt/auth/records-gate.js';
import { applyAccess, noteRuleChanges } from '../../../broker/records/access.js';
import type { RecordChange } from '../../../broker/records/records.js';
import { SteadyClock } from '../../../common/base/io/steady-clock.js';
import { type ThreadFeature, threadMessage } from '../../control/worker.js';
import { renewAuthBehindGate } from './renew-auth.js';
import { END_UNCHECKED_CLIENTS } from './thread-messages.js';
import { endUncheckedClients } from './unchecked-clients.js';

export const RECORD_CHANGES = threadMessage<readonly RecordChange[]>('record-changes');
/** Says whether the records that were sent so far are current. Only a cluster node sends it. */
export const RECORDS_STATUS = threadMessage<RecordsStatus>('records-status');

export const recordsInThread: ThreadFeature = context => {
  const { main, shard } = context;
  const clock = new SteadyClock(context.origin);
  if (isClustered(context.config)) {
    shard.server.records.gate = new RecordsGate(() => clock.elapsedMs());
    shard.server.records.gate.hasRules = tenant => context.auth.stored.rules.appliesIn(tenant);
  }
  shard.drops.losses.hasNewRules = tenant => context.auth.stored.changes.isRecent(tenant);
  shard.sessions.willRights.hooksOf = listener => context.auth.byListener.get(listener);
  shard.sessions.willRights.permitIssuer = () => context.auth.issuePermit;
  shard.sessions.owners.lists = () => context.auth.userLists;
  shard.sessions.owners.areStoredUsersCurrent = () =>
    (shard.server.records.gate?.state ?? 'current') === 'current';
  main.on(RECORD_CHANGES, changes => {
    shard.server.records.bans.apply(changes);
    shard.tenants.apply(changes);
    shard.server.preparation.apply(changes);
    const { stored } = context.auth;
    const wasEmpty = stored.rules.isEmpty;
    applyAccess(stored, changes);
    noteRuleChanges(stored.changes, changes);
    return stored.rules.isEmpty === wasEmpty ? undefined : renewAuthBehindGate(context);
  });
  main.on(RECORDS_STATUS, status => shard.server.records.gate?.setStatus(status));
  main.on(END_UNCHECKED_CLIENTS, listeners => endUncheckedClients(context, listeners));
};

import type { VNode } from 'preact';
import type { DeviceRanking } from '../../../common/clients/devices.js';
import { call, read } from '../requests.js';
import { count, plural } from '../values/format.js';
import { Deletion } from '../widgets/deletion.js';
import { foldedText, keyOfDevice } from '../widgets/devices.js';
import { Name, Notice } from '../widgets/layout.js';

const EXAMPLES_MAX = 5;

interface Selection {
  /** Undefined for all tenants. */
  readonly tenant: string | undefined;
  readonly prefix: string;
}

interface Loss extends DeviceRanking {
  readonly overdue: DeviceRanking;
}

/** The examples are folded, so that changing ids do not hide a device with a fixed id. */
async function countLoss(selection: Selection, signal: AbortSignal): Promise<Loss> {
  const query = { ...selection, limit: EXAMPLES_MAX, fold: true };
  const [gone, overdue] = await Promise.all([
    read('GET /api/v1/devices', { ...query, view: 'gone' }, signal),
    read('GET /api/v1/devices', { ...query, view: 'overdue' }, signal),
  ]);
  return { ...gone, overdue };
}

async function forget({ tenant, prefix }: Selection, loss: Loss): Promise<string> {
  const tenants = tenant === undefined ? loss.recordedTenants : [tenant];
  if (tenants === undefined) throw new Error('Nothing was forgotten. Choose one tenant, or try again.');
  let total = 0;
  const silent = new Set<string>();
  for (const one of tenants) {
    const { forgotten, missing } = await call('DELETE /api/v1/devices', { tenant: one, prefix });
    total += forgotten;
    for (const node of missing) silent.add(node);
  }
  const later =
    silent.size === 0 ? '' : ` ${[...silent].join(', ')} did not answer, and will forget them later.`;
  return `The past connections of ${plural(total, 'client id')} are forgotten.${later}`;
}

/** Renders the button and the dialog that forget the past connections of all client ids with a prefix. */
export function DeviceDeletion({ action, ...selection }: Selection & { readonly action: string }): VNode {
  return (
    <Deletion
      action={action}
      title={
        <>
          Forget all client ids that begin with <Name text={selection.prefix} />?
        </>
      }
      tenant={selection.tenant}
      target={selection.prefix}
      count={signal => countLoss(selection, signal)}
      countsOf={({ counts, overdue }) => [counts.recorded, counts.recordedConnected, overdue.total]}
      onSubmit={loss => forget(selection, loss)}
    >
      {loss => <Preview loss={loss} namesTenants={selection.tenant === undefined} />}
    </Deletion>
  );
}

function Preview({ loss, namesTenants }: { readonly loss: Loss; readonly namesTenants: boolean }): VNode {
  const { counts, recordedTenants: tenants = [], overdue } = loss;
  const { recorded, recordedConnected } = counts;
  return (
    <>
      <p>
        All nodes delete the past connections of <strong>{plural(recorded, 'client id')}</strong>
        {namesTenants && tenants.length > 0 && (
          <>
            {' '}
            in the {tenants.length === 1 ? 'tenant' : 'tenants'}{' '}
            {tenants
              .slice(0, EXAMPLES_MAX)
              .map((name, at) => [at > 0 && ', ', <Name key={name} text={name} />])}
            {tenants.length > EXAMPLES_MAX && ` and ${count(tenants.length - EXAMPLES_MAX)} more`}
          </>
        )}
        . Sessions and open connections stay.
      </p>
      <Examples ranking={loss} />
      {recordedConnected > 0 && (
        <Notice tone="warn">
          Of these, {count(recordedConnected)} {recordedConnected === 1 ? 'is' : 'are'} connected now.
          Connected devices are not listed here, but lose their past connections too.
        </Notice>
      )}
      {overdue.total > 0 && (
        <Notice tone="warn">
          {plural(overdue.total, 'device')} with this prefix {overdue.total === 1 ? 'is' : 'are'}{' '}
          {counts.possiblyOverdue > 0 && 'possibly '}overdue. A device that is forgotten while it is absent is
          no longer reported.
          <Examples ranking={overdue} />
        </Notice>
      )}
    </>
  );
}

function Examples({ ranking: { items, total } }: { readonly ranking: DeviceRanking }): VNode {
  return (
    <div>
      {items.map(device => (
        <div key={keyOfDevice(device)}>
          <Name text={device.folded ? `${device.folded.prefix}…` : device.clientId} />{' '}
          {device.folded && foldedText(device.folded)}
        </div>
      ))}
      {total > items.length && <div class="muted">and {plural(total - items.length, 'other')}</div>}
    </div>
  );
}

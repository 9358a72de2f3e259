import type { VNode } from 'preact';
import { optionsOf, stateName } from '../../../common/clients/words.js';
import type { ItemOf } from '../../api/calls.js';
import { Badge, ClientLink, Name } from './layout.js';
import type { Column } from './table.js';

export type SubscriptionRow = ItemOf<'GET /api/v1/subscriptions'>;

export function ClientState({ client }: { readonly client: Parameters<typeof stateName>[0] }): VNode {
  const state = stateName(client);
  return (
    <Badge tone={state === 'connected' ? 'good' : 'plain'}>
      {state === 'disconnected' ? 'offline' : state}
    </Badge>
  );
}

/** The columns from which the tables of subscriptions choose. */
export const SUBSCRIPTION = {
  client: { title: 'Client', cell: row => <ClientLink clientId={row.clientId} tenant={row.tenant} /> },
  filter: { title: 'Filter', cell: ({ filter }) => <Name text={filter} /> },
  qos: { title: 'QoS', cell: ({ qos }) => String(qos) },
  options: { title: 'Options', cell: optionsOf },
  state: {
    title: 'State',
    cell: row => (row.denied ? <Badge tone="bad">denied</Badge> : <ClientState client={row} />),
  },
} as const satisfies Readonly<Record<string, Column<SubscriptionRow>>>;

export function keyOfSubscription({ tenant, clientId, filter }: SubscriptionRow): string {
  return `${tenant}\0${clientId}\0${filter}`;
}

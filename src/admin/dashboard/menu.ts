import type { VNode } from 'preact';
import type { Caller } from '../control/route.js';
import { ArchivePage } from './pages/archive.js';
import { BansPage } from './pages/bans.js';
import { BridgesPage } from './pages/bridges.js';
import { ChainsPage } from './pages/chains.js';
import { ClientPage } from './pages/client.js';
import { ClientsPage } from './pages/clients.js';
import { ClusterPage } from './pages/cluster.js';
import { DeadLettersPage } from './pages/dead-letters.js';
import { DelayedPage } from './pages/delayed.js';
import { KeysPage } from './pages/keys.js';
import { BacklogPage, LagPage } from './pages/lag.js';
import { ListenersPage } from './pages/listeners.js';
import { MqttClientPage } from './pages/mqtt-client.js';
import { OverviewPage } from './pages/overview.js';
import { QueuesPage } from './pages/queues.js';
import { RefusalsPage } from './pages/refusals.js';
import { RequestPage } from './pages/request.js';
import { RetainedPage } from './pages/retained.js';
import { SubscriptionsPage } from './pages/subscriptions.js';
import { TenantPage } from './pages/tenant.js';
import { TenantsPage } from './pages/tenants.js';
import { TopicsPage } from './pages/topics.js';
import { TracePage } from './pages/trace.js';
import { UsersPage } from './pages/users.js';
import { administersCluster, type PageProps, seesCluster } from './session.js';

type View = (props: PageProps) => VNode;

export interface MenuEntry {
  readonly name: string;
  readonly title: string;
  readonly View: View;
  /** The page of one item of the list. */
  readonly item?: { readonly name: string; readonly View: View };
  readonly isFor: (caller: Caller) => boolean;
  /** `any` shows the chosen tenant or all, and `one` the chosen or the default tenant. Other pages ignore the choice. */
  readonly tenants?: 'any' | 'one';
  /** The outline of the icon, on a grid of 24. */
  readonly icon: string;
}

const views = ({ role }: Caller) => role !== 'publisher';

/** The pages, in the groups in which the menu shows them. */
export const MENU: Readonly<Record<string, readonly MenuEntry[]>> = {
  Traffic: [
    { name: '', title: 'Overview', View: OverviewPage, isFor: seesCluster, icon: 'M3 13h4l3-8 4 14 3-6h4' },
    {
      name: 'clients',
      title: 'Clients',
      View: ClientsPage,
      item: { name: 'client', View: ClientPage },
      isFor: views,
      tenants: 'any',
      icon: 'M7 7h10v10H7zM10 3v4m4-4v4m-4 10v4m4-4v4M3 10h4m-4 4h4m10-4h4m-4 4h4',
    },
    {
      name: 'subscriptions',
      title: 'Subscriptions',
      View: SubscriptionsPage,
      isFor: views,
      tenants: 'any',
      icon: 'M4 5h16l-6 8v6l-4-2v-4z',
    },
    {
      name: 'topics',
      title: 'Topics',
      View: TopicsPage,
      isFor: views,
      tenants: 'one',
      icon: 'M4 5h9M7 5v14h4m-4-7h4m3 0h6m-6 7h6',
    },
    {
      name: 'retained',
      title: 'Retained',
      View: RetainedPage,
      isFor: views,
      tenants: 'one',
      icon: 'M6 4h12v16l-6-4-6 4z',
    },
    {
      name: 'archive',
      title: 'Archive',
      View: ArchivePage,
      item: { name: 'tenant-archive', View: ArchivePage },
      isFor: views,
      tenants: 'one',
      icon: 'M3 4h18v5H3zm2 5v11h14V9m-9 4h4',
    },
    {
      name: 'delayed',
      title: 'Delayed',
      View: DelayedPage,
      isFor: views,
      tenants: 'one',
      icon: 'M3 12a9 9 0 1 0 18 0 9 9 0 1 0-18 0m9-5v5l3 2',
    },
    {
      name: 'lag',
      title: 'Lag',
      View: LagPage,
      item: { name: 'backlog', View: BacklogPage },
      isFor: views,
      tenants: 'any',
      icon: 'M6 3h12M6 21h12M7 3c0 7 10 11 10 18M17 3c0 7-10 11-10 18',
    },
    {
      name: 'queues',
      title: 'Queues',
      View: QueuesPage,
      isFor: views,
      tenants: 'any',
      icon: 'M4 6v12M8 6v12m4-12v12m3-6h6m-3-3 3 3-3 3',
    },
    {
      name: 'dead-letters',
      title: 'Dead letters',
      View: DeadLettersPage,
      isFor: views,
      tenants: 'any',
      icon: 'M3 5h18v14H3zm0 1 9 7 9-7',
    },
    {
      name: 'refusals',
      title: 'Refusals',
      View: RefusalsPage,
      isFor: views,
      tenants: 'any',
      icon: 'M12 3 4 6v6c0 5 4 8 8 9 4-1 8-4 8-9V6zM9.5 9.5l5 5m0-5-5 5',
    },
    {
      name: 'trace',
      title: 'Trace',
      View: TracePage,
      isFor: views,
      tenants: 'any',
      icon: 'M4 10.5a6.5 6.5 0 1 0 13 0 6.5 6.5 0 1 0-13 0M15.5 15.5 21 21',
    },
    {
      name: 'request',
      title: 'Ask a device',
      View: RequestPage,
      item: { name: 'ask', View: RequestPage },
      isFor: ({ role }) => role === 'administrator',
      tenants: 'one',
      icon: 'M4 4h16v12H10l-4 4v-4H4zm4 4h8m-8 4h5',
    },
    {
      name: 'try',
      title: 'MQTT client',
      View: MqttClientPage,
      isFor: () => true,
      icon: 'M21 3 3 10l7 4 4 7zM10 14 21 3',
    },
  ],
  Access: [
    {
      name: 'tenants',
      title: 'Tenants',
      View: TenantsPage,
      item: { name: 'tenant', View: TenantPage },
      isFor: views,
      icon: 'M3 21h18M5 21V4h9v17m0-12h5v12M8 8h3m-3 4h3m-3 4h3',
    },
    {
      name: 'users',
      title: 'Users',
      View: UsersPage,
      isFor: views,
      tenants: 'any',
      icon: 'M8 8a4 4 0 1 0 8 0 4 4 0 1 0-8 0M4 21a8 6 0 0 1 16 0',
    },
    {
      name: 'logins',
      title: 'Authentication and permissions',
      View: ChainsPage,
      isFor: administersCluster,
      icon: 'M5 11h14v10H5zm3 0V7a4 4 0 0 1 8 0v4m-4 4v2',
    },
    {
      name: 'bans',
      title: 'Bans',
      View: BansPage,
      isFor: views,
      tenants: 'any',
      icon: 'M3 12a9 9 0 1 0 18 0 9 9 0 1 0-18 0m3-6 12 12',
    },
    {
      name: 'keys',
      title: 'API keys',
      View: KeysPage,
      isFor: administersCluster,
      icon: 'M3 12a4 4 0 1 0 8 0 4 4 0 1 0-8 0m8 0h10v4m-4-4v3',
    },
  ],
  Broker: [
    {
      name: 'cluster',
      title: 'Cluster',
      View: ClusterPage,
      isFor: seesCluster,
      icon: 'M9 3h6v6H9zM3 15h6v6H3zm12 0h6v6h-6zM12 9v3m-6 3v-3h12v3',
    },
    {
      name: 'listeners',
      title: 'Listeners',
      View: ListenersPage,
      isFor: seesCluster,
      icon: 'M9 3v5m6-5v5M6 8h12v4a6 6 0 0 1-12 0zm6 10v3',
    },
    {
      name: 'bridges',
      title: 'Bridges',
      View: BridgesPage,
      isFor: views,
      tenants: 'any',
      icon: 'M3 8h17m-4-4 4 4-4 4m5 4H4m4-4-4 4 4 4',
    },
  ],
};

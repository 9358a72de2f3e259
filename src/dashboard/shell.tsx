import type { VNode } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';
import type { Caller } from '../control/route.js';
import { goTo, linkTo, type Place, usePlace } from './location.js';
import { BansPage } from './pages/bans.js';
import { BridgesPage } from './pages/bridges.js';
import { ClientPage } from './pages/client.js';
import { ClientsPage } from './pages/clients.js';
import { ClusterPage } from './pages/cluster.js';
import { KeysPage } from './pages/keys.js';
import { MqttClientPage } from './pages/mqtt-client.js';
import { OverviewPage } from './pages/overview.js';
import { RetainedPage } from './pages/retained.js';
import { TenantsPage } from './pages/tenants.js';
import { TopicsPage } from './pages/topics.js';
import { TracePage } from './pages/trace.js';
import { UsersPage } from './pages/users.js';
import { logOut } from './requests.js';
import { type PageProps, SessionContext } from './session.js';
import { Empty } from './widgets/layout.js';

interface PageEntry {
  readonly name: string;
  readonly title: string;
  readonly View: (props: PageProps) => VNode;
  /** The outline of the navigation's icon, on a grid of 24. */
  readonly icon: string;
  readonly isFor: (caller: Caller) => boolean;
}

const views = ({ role }: Caller) => role !== 'publisher';
const viewsCluster = (caller: Caller) => views(caller) && caller.tenant === undefined;

const PAGES: readonly PageEntry[] = [
  { name: '', title: 'Overview', View: OverviewPage, isFor: viewsCluster, icon: 'M3 13h4l3-8 4 14 3-6h4' },
  {
    name: 'clients',
    title: 'Clients',
    View: ClientsPage,
    isFor: views,
    icon: 'M7 7h10v10H7zM10 3v4m4-4v4m-4 10v4m4-4v4M3 10h4m-4 4h4m10-4h4m-4 4h4',
  },
  {
    name: 'topics',
    title: 'Topics',
    View: TopicsPage,
    isFor: views,
    icon: 'M4 5h9M7 5v14h4m-4-7h4m3 0h6m-6 7h6',
  },
  { name: 'retained', title: 'Retained', View: RetainedPage, isFor: views, icon: 'M6 4h12v16l-6-4-6 4z' },
  {
    name: 'cluster',
    title: 'Cluster',
    View: ClusterPage,
    isFor: viewsCluster,
    icon: 'M9 3h6v6H9zM3 15h6v6H3zm12 0h6v6h-6zM12 9v3m-6 3v-3h12v3',
  },
  {
    name: 'bridges',
    title: 'Bridges',
    View: BridgesPage,
    isFor: views,
    icon: 'M3 8h17m-4-4 4 4-4 4m5 4H4m4-4-4 4 4 4',
  },
  {
    name: 'trace',
    title: 'Trace',
    View: TracePage,
    isFor: views,
    icon: 'M4 10.5a6.5 6.5 0 1 0 13 0 6.5 6.5 0 1 0-13 0M15.5 15.5 21 21',
  },
  {
    name: 'tenants',
    title: 'Tenants',
    View: TenantsPage,
    isFor: views,
    icon: 'M3 21h18M5 21V4h9v17m0-12h5v12M8 8h3m-3 4h3m-3 4h3',
  },
  {
    name: 'users',
    title: 'Users',
    View: UsersPage,
    isFor: views,
    icon: 'M8 8a4 4 0 1 0 8 0 4 4 0 1 0-8 0M4 21a8 6 0 0 1 16 0',
  },
  {
    name: 'bans',
    title: 'Bans',
    View: BansPage,
    isFor: views,
    icon: 'M3 12a9 9 0 1 0 18 0 9 9 0 1 0-18 0m3-6 12 12',
  },
  {
    name: 'keys',
    title: 'API keys',
    View: KeysPage,
    isFor: ({ role, tenant }) => role === 'administrator' && tenant === undefined,
    icon: 'M3 12a4 4 0 1 0 8 0 4 4 0 1 0-8 0m8 0h10v4m-4-4v3',
  },
  {
    name: 'try',
    title: 'MQTT client',
    View: MqttClientPage,
    isFor: () => true,
    icon: 'M21 3 3 10l7 4 4 7zM10 14 21 3',
  },
];

/** Renders the navigation and the page that the address names. */
export function Shell({ caller }: { readonly caller: Caller }): VNode {
  const place = usePlace();
  const { page, params } = place;
  const pages = PAGES.filter(({ isFor }) => isFor(caller));
  const section = page === 'client' ? 'clients' : page;
  const entry = pages.find(({ name }) => name === section) ?? (page === '' ? pages[0] : undefined);
  const View = page === 'client' && entry !== undefined ? ClientPage : entry?.View;
  const tenant = caller.tenant ?? params.tenant;
  const main = useRef<HTMLElement>(null);
  useEffect(() => {
    document.title = `${entry?.title ?? 'Not found'} · ShoalMQ`;
    main.current?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [page]);
  return (
    <SessionContext.Provider value={{ caller, tenant, mayChange: caller.role === 'administrator' }}>
      <aside>
        <a class="brand" href="#/">
          <img src="dashboard/icon.svg" alt="" width="28" height="28" /> ShoalMQ
        </a>
        <nav class="menu" aria-label="Pages">
          {pages.map(one => (
            <a
              key={one.name}
              href={linkTo(one.name, { tenant })}
              aria-current={one === entry ? 'page' : undefined}
            >
              <svg viewBox="0 0 24 24" aria-hidden="true">
                <path d={one.icon} />
              </svg>
              {one.title}
            </a>
          ))}
        </nav>
        <Account caller={caller} place={place} />
      </aside>
      <main ref={main} tabIndex={-1}>
        {View ? (
          <View key={tenant} params={params} />
        ) : (
          <Empty title="There is no such page for your key">Choose a page from the navigation.</Empty>
        )}
      </main>
    </SessionContext.Provider>
  );
}

function Account({ caller, place }: { readonly caller: Caller; readonly place: Place }): VNode {
  const choose = (tenant: string) => goTo(place.page === 'client' ? 'clients' : place.page, { tenant });
  return (
    <div class="account">
      <label class="field">
        <span>Tenant</span>
        <input
          key={place.params.tenant}
          defaultValue={caller.tenant ?? place.params.tenant ?? ''}
          disabled={caller.tenant !== undefined}
          placeholder="not chosen"
          onChange={event => choose(event.currentTarget.value)}
        />
      </label>
      <p class="muted">
        <strong>{caller.name}</strong>
        <br />
        {caller.role}
      </p>
      <div class="row">
        <ThemeButton />
        <button type="button" onClick={logOut}>
          Log out
        </button>
      </div>
    </div>
  );
}

const THEME = 'shoalmq.theme';

/** Switches between light and dark. Until it is used, the page follows the system. */
function ThemeButton(): VNode {
  const [chosen, setChosen] = useState(localStorage.getItem(THEME));
  const isDark = chosen === null ? matchMedia('(prefers-color-scheme: dark)').matches : chosen === 'dark';
  useEffect(() => {
    if (chosen === null) return;
    document.documentElement.style.colorScheme = chosen;
    localStorage.setItem(THEME, chosen);
  }, [chosen]);
  return (
    <button type="button" onClick={() => setChosen(isDark ? 'light' : 'dark')}>
      {isDark ? 'Light' : 'Dark'}
    </button>
  );
}

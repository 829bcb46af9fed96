/**
 * The Django code of examples/bookshop runs against a real manager, while its database fails at the
 * worst moments. The week (test/chaos/application-faults) runs the whole site, but meets those
 * moments only by chance.
 */
import { execFile } from 'node:child_process';
import { delimiter, join } from 'node:path';
import { promisify } from 'node:util';
import { TestCluster } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { needsPackages, PYTHON } from '../../support/python.ts';

t.setTimeout(0);
const NEEDS = needsPackages('django.tasks');

/** The site's own settings, with a database in memory. `failing` makes one kind of write fail. */
const SETUP = `
import contextlib, django
from bookshop import settings
settings.DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
django.setup()
from django.core.management import call_command
from django.db import DatabaseError, connection
from bookshop.models import Order, Reader
call_command("migrate", verbosity=0)

@contextlib.contextmanager
def failing(write):
    connection.cursor().execute(f"create trigger fault before {write} begin select raise(abort, 'down'); end")
    try:
        yield
        raise AssertionError("the database has not failed")
    except DatabaseError:
        connection.cursor().execute("drop trigger fault")
`;

/** Runs the script in the site, and returns the handler and the input of each task, as sorted text. */
async function listSubmitted(t: Test, script: string): Promise<string[]> {
  const { client, local } = await TestCluster.start(t, { managers: 1, workers: [] });
  const paths = ['examples/bookshop', 'python'].map((path) => join(packageRoot(), path));
  const unused = ['PGHOST', 'PGDATABASE', 'PGUSER', 'PGPASSWORD', 'MAIL_HOST', 'DJANGO_KEY'];
  await promisify(execFile)(PYTHON, ['-B', '-c', SETUP + script], {
    env: {
      ...Object.fromEntries(unused.map((name) => [name, 'unused'])),
      PYTHONPATH: paths.join(delimiter),
      DJANGO_SETTINGS_MODULE: 'bookshop.settings',
      DOMAIN: 'books.example',
      QUORATE_MANAGERS: local.addresses.join(),
      SHOP_TOKEN: local.credentials.token,
    },
  });

  return (await client.listTasks())
    .map(({ run }) => run as { name: string; input: { id?: string; args?: unknown[] } })
    .map(({ name, input }) => `${name} ${input.id ?? input.args?.join(' ')}`)
    .sort();
}

t.test('a newsletter whose publisher fails has one mail for each reader', NEEDS, async (t) => {
  // There are more readers than the publisher takes at once. The last address is not valid in an
  // id.
  const emails = Array.from({ length: 120 }, (_, number) => `reader-${number}@mail.example`);
  emails.push(`zoë o'neil+${'x'.repeat(200)}@mail.example`);

  const tasks = await listSubmitted(
    t,
    `
from bookshop.tasks import publish_newsletter
Reader.objects.bulk_create(Reader(email=email) for email in ${JSON.stringify(emails)})
with failing("update on bookshop_reader"):
    publish_newsletter.call(1)
publish_newsletter.call(1)
publish_newsletter.call(2)
`,
  );

  const expected = [1, 2].flatMap((number) =>
    emails.map((email) => `bookshop:bookshop.tasks.send_newsletter ${number} ${email}`),
  );
  t.same(tasks, expected.sort());
});

t.test('an order that is rolled back is neither confirmed nor charged', NEEDS, async (t) => {
  const [rolledBack, stored] = [crypto.randomUUID(), crypto.randomUUID()];
  const tasks = await listSubmitted(
    t,
    `
from django.test import RequestFactory
from bookshop.views import place_order
def place(id):
    form = {"id": id, "email": "ann@mail.example", "book": "Emma", "card": "good", "newsletter": "on"}
    return place_order(RequestFactory().post("/orders", form))
with failing("insert on bookshop_reader"):
    place("${rolledBack}")
assert place("${stored}").status_code == 302
assert [str(order.id) for order in Order.objects.all()] == ["${stored}"]
`,
  );
  t.same(tasks, [`bookshop:bookshop.tasks.send_confirmation ${stored}`, `order ${stored}`]);
});

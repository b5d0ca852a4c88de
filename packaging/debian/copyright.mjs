// Prints the licences of the npm packages below a directory, and of a Node.js binary if one is given. Fails if a
// licence text is missing. Usage: node copyright.mjs DIRECTORY [NODE]
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

const [program, node] = process.argv.slice(2);
const MANIFEST = /(^|\/)node_modules\/(@[^/]+\/)?[^/]+\/package\.json$/;
const read = (path) => readFileSync(path, 'utf8').trim();

const packages = readdirSync(program, { recursive: true })
  .filter((path) => MANIFEST.test(path))
  .sort()
  .map((path) => ({ ...JSON.parse(read(join(program, path))), directory: dirname(join(program, path)) }));

function textsIn(directory, pattern) {
  return readdirSync(directory, { withFileTypes: true })
    .filter((entry) => entry.isFile() && pattern.test(entry.name))
    .map(({ name }) => read(join(directory, name)));
}

/** Returns a package's licence files, or else the licence section of its README if that has the text. */
function ownLicence({ directory }) {
  const files = textsIn(directory, /^(licen[cs]e|copying)/i).join('\n\n');
  if (files !== '') return files;
  const [readme = ''] = textsIn(directory, /^readme/i);
  return /^#+ licen[cs]e\s+(.*permission is hereby granted.*)/ims.exec(readme)?.[1];
}

/** A package with one platform's binary has the licence of the package from which it was built. */
function inheritedLicence({ name, version, license, os }) {
  if (os === undefined) return undefined;
  const source = packages.find(
    (one) => one.optionalDependencies?.[name] !== undefined && one.version === version && one.license === license,
  );
  return source && ownLicence(source);
}

/** Returns the licence of Node.js, which includes those of V8, OpenSSL and its other parts. */
function nodeLicence() {
  return ['LICENSE', 'share/doc/nodejs/LICENSE', 'share/doc/nodejs/copyright', 'share/doc/node/LICENSE']
    .map((path) => join(node, '../..', path))
    .filter((path) => existsSync(path))
    .map(read)
    .find((text) => text.startsWith('Node.js is licensed'));
}

function print(title, licence, notices = []) {
  if (licence === undefined) {
    console.error(`could not find the licence text of ${title}`);
    process.exitCode = 1;
  } else console.log([`\n${'='.repeat(80)}\n${title}`, licence, ...notices].join('\n\n'));
}

/** The notices for conda-forge's packages that have no licence file, by the name of their licence. */
const WITHOUT_FILE = {
  blessing: 'SQLite is in the public domain.',
  'GPL-3.0-only WITH GCC-exception-3.1':
    'See /usr/share/common-licenses/GPL-3, and the GCC Runtime Library Exception in\n' +
    '/usr/share/doc/libstdc++6/copyright. The source of this version is at https://gcc.gnu.org/releases.html.',
};

/** Prints the licences of the conda packages of which the program contains a file. */
function printCondaLicences(records) {
  for (const record of textsIn(records, /\.json$/).map((text) => JSON.parse(text))) {
    if (!record.files.some((file) => existsSync(join(program, 'runtime', file)))) continue;
    const directory = join(record.extracted_package_dir, 'info/licenses');
    const licence = existsSync(directory) ? ownLicence({ directory }) : WITHOUT_FILE[record.license];
    print(`${record.name} ${record.version} from conda-forge`, licence);
  }
}

if (node !== undefined) {
  const records = join(node, '../../conda-meta');
  if (existsSync(records)) printCondaLicences(records);
  else print(`Node.js ${process.version}`, nodeLicence());
}
for (const one of packages) {
  // The folder "notices" has the licences of libraries that are compiled into a package, but that the package omits.
  const added = new URL(`notices/${one.name}.txt`, import.meta.url);
  const notices = [...textsIn(one.directory, /^notice/i), ...(existsSync(added) ? [read(added)] : [])];
  print(`${one.name} ${one.version}`, ownLicence(one) ?? inheritedLicence(one), notices);
}

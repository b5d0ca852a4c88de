/**
 * The body of the status page, whose elements the scripts in browser/ fill in. Screen readers skip each plot and read
 * its legend, which has the newest values. `#state` is the only element whose changes they announce.
 */
export const MARKUP = `<header>
<h1 id="title">pgmm</h1>
<div id="verdict"><p id="state" role="status">Querying this node</p><p id="reasons"></p><p id="since"></p></div>
</header>
<section aria-labelledby="h-advice"><h2 id="h-advice">What to do</h2><ol id="advice"></ol><p id="calm"></p></section>
<main>
<section aria-labelledby="h-nodes"><h2 id="h-nodes">Nodes</h2>
<table><thead><tr><th scope="col">Node</th><th scope="col">State</th><th scope="col">Behind</th>
<th scope="col" class="more">Committed index</th>
<th scope="col" class="more">Versions</th><th scope="col" class="more">WAL kept</th>
<th scope="col">Clients</th></tr></thead>
<tbody id="nodes"></tbody></table></section>
<section aria-labelledby="h-plots"><h2 id="h-plots">The last five minutes</h2><div id="plots"></div></section>
<section aria-labelledby="h-work"><h2 id="h-work">In progress</h2><ul id="work" class="list"></ul></section>
<section aria-labelledby="h-doubt"><h2 id="h-doubt">Transactions in doubt</h2>
<ul id="doubt" class="list"></ul></section>
<section aria-labelledby="h-conflicts"><h2 id="h-conflicts">Conflicts by table</h2>
<ul id="conflicts" class="list"></ul></section>
<section aria-labelledby="h-events"><h2 id="h-events">Events</h2><ol id="events" class="list"></ol></section>
<section aria-labelledby="h-facts"><h2 id="h-facts">This node</h2><ul id="facts" class="list"></ul></section>
</main>
<template id="plot"><figure><figcaption></figcaption><div class="scale"><span></span></div>
<svg viewBox="0 0 600 100" preserveAspectRatio="none" aria-hidden="true"><path></path></svg>
<div class="scale" aria-hidden="true"><span>5 min ago</span><span>now</span></div>
<ul class="legend"></ul></figure></template>
`;

-- These questions are model-written, without sight of the engine. The session's time zone is UTC. Data: GitHub's
-- webhook examples (@octokit/webhooks-examples 7.6.1, MIT), and the movies and the USGS's earthquakes of
-- vega-datasets 2.8.1 (the package is BSD-3-Clause).

-- Which organizations have the most events?
FROM webhooks SELECT organization.login AS org, count() AS n WHERE org IS NOT NULL GROUP BY ALL ORDER BY n DESC, org LIMIT 5
-- reference: SELECT (j->>'$.organization.login') a, count(*) FROM webhooks WHERE a IS NOT NULL GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 5

-- Which packages do advisories name, and how severely?
SELECT v.package.name, v.severity, count(*) FROM webhooks, unnest(security_advisory.vulnerabilities) AS t(v) GROUP BY ALL ORDER BY ALL
-- reference: SELECT (j->>'$.package.name'), (j->>'$.severity'), count(*) FROM (SELECT unnest(json_extract(j, '$.security_advisory.vulnerabilities[*]')) j FROM webhooks) GROUP BY 1, 2 ORDER BY 1, 2

-- Which steps of failed jobs did not succeed?
SELECT workflow_job.conclusion, array_to_string([s.name FOR s IN workflow_job.steps IF s.conclusion != 'success'], '; ') AS steps FROM webhooks WHERE workflow_job.conclusion = 'failure' ORDER BY ALL
-- reference: SELECT (j->>'$.workflow_job.conclusion') a, array_to_string([(s->>'name') FOR s IN json_extract(j, '$.workflow_job.steps[*]') IF (s->>'conclusion') <> 'success'], '; ') FROM webhooks WHERE a = 'failure' ORDER BY 1, 2

-- How many issue events of each state have the label bug?
SELECT issue.state, count(*) FROM webhooks WHERE list_contains(list_transform(issue.labels, lambda l: l.name), 'bug') GROUP BY 1 ORDER BY 1
-- reference: SELECT (j->>'$.issue.state'), count(*) FROM webhooks WHERE list_contains(j->>'$.issue.labels[*].name', 'bug') GROUP BY 1 ORDER BY 1

-- How many check run events are there by the hour they started?
SELECT strftime(check_run.started_at::TIMESTAMP, '%Y-%m-%d %H:00') AS hour, count(*) FROM webhooks WHERE check_run IS NOT NULL GROUP BY hour ORDER BY hour
-- reference: SELECT strftime(try_cast((j->>'$.check_run.started_at') AS TIMESTAMPTZ)::TIMESTAMP, '%Y-%m-%d %H:00'), count(*) FROM webhooks WHERE (j->>'$.check_run') IS NOT NULL GROUP BY 1 ORDER BY 1

-- After which actions had pull requests been open for the most seconds?
SELECT action, max(date_diff('second', pull_request.created_at::TIMESTAMP, pull_request.updated_at::TIMESTAMP)) AS secs FROM webhooks WHERE pull_request.id IS NOT NULL GROUP BY action ORDER BY secs DESC, action LIMIT 5
-- reference: SELECT (j->>'$.action'), max(date_diff('second', try_cast((j->>'$.pull_request.created_at') AS TIMESTAMPTZ)::TIMESTAMP, try_cast((j->>'$.pull_request.updated_at') AS TIMESTAMPTZ)::TIMESTAMP)) FROM webhooks WHERE (j->>'$.pull_request.id') IS NOT NULL GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 5

-- What are the paths and states of the workflows that are objects?
SELECT DISTINCT workflow->>'$.path' AS path, json_extract_string(workflow, '$.state') AS state FROM webhooks WHERE json_type(workflow) = 'OBJECT' ORDER BY ALL
-- reference: SELECT DISTINCT (j->>'$.workflow.path'), (j->>'$.workflow.state') FROM webhooks WHERE json_type(j, '$.workflow') = 'OBJECT' ORDER BY 1, 2

-- How many push times are there, how many are timestamps, and what is the last day?
SELECT count(repository.pushed_at), count(TRY_CAST(repository.pushed_at AS TIMESTAMP)), max(TRY_CAST(repository.pushed_at AS TIMESTAMP))::DATE FROM webhooks
-- reference: SELECT count(v), count(t), max(t)::DATE FROM (SELECT (j->>'$.repository.pushed_at') v, coalesce(try_cast(v AS TIMESTAMPTZ), to_timestamp(try_cast(v AS BIGINT)))::TIMESTAMP t FROM webhooks)

-- Which files did head commits add, by the domain of the author's address?
SELECT domain, file, count(*) FROM (SELECT split_part(head_commit.author.email, '@', 2) AS domain, unnest(head_commit.added) AS file FROM webhooks) GROUP BY ALL ORDER BY ALL
-- reference: SELECT a, b, count(*) FROM (SELECT split_part((j->>'$.head_commit.author.email'), '@', 2) a, unnest((j->>'$.head_commit.added[*]')) b FROM webhooks) GROUP BY 1, 2 ORDER BY 1, 2

-- What is the commonest action of each type of sender?
SELECT sender.type AS kind, action, count(*) AS n FROM webhooks WHERE action IS NOT NULL AND sender.type IS NOT NULL GROUP BY 1, 2 QUALIFY row_number() OVER (PARTITION BY kind ORDER BY n DESC, action) = 1 ORDER BY kind
-- reference: SELECT DISTINCT ON (a) * FROM (SELECT (j->>'$.sender.type') a, (j->>'$.action') b, count(*) n FROM webhooks WHERE a IS NOT NULL AND b IS NOT NULL GROUP BY 1, 2) ORDER BY a, n DESC, b

-- What access to contents do installations have, and to how many events do they subscribe at most?
SELECT installation.permissions['contents'] AS access, count(*), max(len(installation.events)) FROM webhooks WHERE installation.permissions['contents'] IS NOT NULL GROUP BY 1 ORDER BY 1
-- reference: SELECT (j->>'$.installation.permissions.contents') a, count(*), max(len((j->>'$.installation.events[*]'))) FROM webhooks WHERE a IS NOT NULL GROUP BY 1 ORDER BY 1

-- Which repositories were updated since 2023, and on what day last?
SELECT repository.full_name, max(repository.updated_at)::DATE FROM webhooks WHERE repository.updated_at >= '2023-01-01' GROUP BY ALL ORDER BY ALL
-- reference: SELECT (j->>'$.repository.full_name'), max(try_cast((j->>'$.repository.updated_at') AS TIMESTAMPTZ)::TIMESTAMP)::DATE FROM webhooks WHERE year(try_cast((j->>'$.repository.updated_at') AS TIMESTAMPTZ)::TIMESTAMP) >= 2023 GROUP BY 1 ORDER BY 1

-- Which decades have the most films, and at what median budget?
SELECT year(strptime("Release Date", '%b %d %Y')) // 10 * 10 AS decade, count(*) AS n, median("Production Budget") FROM movies GROUP BY decade ORDER BY n DESC, decade LIMIT 5
-- reference: SELECT year(strptime((j->>'$."Release Date"'), '%b %d %Y')::DATE) // 10 * 10, count(*), median((j->>'$."Production Budget"')::BIGINT) FROM movies GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 5

-- Which films lost the most, and what percentage of their budget?
SELECT Title, "Production Budget" - "Worldwide Gross" AS loss, (100.0 * loss / "Production Budget")::DECIMAL(6,1) AS pct FROM movies WHERE loss > 50_000_000 ORDER BY loss DESC LIMIT 5
-- reference: SELECT (j->>'$.Title'), (j->>'$."Production Budget"')::BIGINT - (j->>'$."Worldwide Gross"')::BIGINT a, round(100 * a / (j->>'$."Production Budget"')::BIGINT, 1) FROM movies WHERE a > 5e7 ORDER BY 2 DESC LIMIT 5

-- Which genres have the busiest directors worked in?
SELECT Director, count(*) AS n, array_to_string(list_sort(list_distinct(list("Major Genre"))), ', ') FROM movies WHERE Director IS NOT NULL GROUP BY Director ORDER BY n DESC, Director LIMIT 5
-- reference: SELECT (j->>'$.Director') a, count(*), string_agg(DISTINCT (j->>'$."Major Genre"'), ', ' ORDER BY (j->>'$."Major Genre"')) FROM movies WHERE a IS NOT NULL GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 5

-- Are numbered sequels rated worse?
SELECT regexp_matches(Title, '\s(2|3|II|III)\b') AS sequel, count(*), round(avg("IMDB Rating"), 2) FROM movies WHERE Title IS NOT NULL GROUP BY ALL ORDER BY ALL
-- reference: SELECT regexp_matches((j->>'$.Title'), '\s(2|3|II|III)\b') a, count(*), round(avg((j->>'$."IMDB Rating"')::DOUBLE), 2) FROM movies WHERE a IS NOT NULL GROUP BY 1 ORDER BY 1

-- What are films most often based on, and how many lack a director?
SELECT regexp_replace(lower(Source), '[^a-z]+', '_', 'g') AS slug, count(*) AS n, count(*) FILTER (Director IS NULL) FROM movies WHERE starts_with(Source, 'Based on') GROUP BY slug ORDER BY n DESC, slug LIMIT 5
-- reference: SELECT regexp_replace(lower((j->>'$.Source')), '[^a-z]+', '_', 'g'), count(*), count(*) - count((j->>'$.Director')) FROM movies WHERE (j->>'$.Source') LIKE 'Based on%' GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 5

-- Which directors made both a horror film and a western?
SELECT Director FROM movies WHERE "Major Genre" = 'Horror' AND Director IS NOT NULL INTERSECT SELECT Director FROM movies WHERE "Major Genre" = 'Western' ORDER BY 1
-- reference: SELECT (j->>'$.Director') a FROM movies WHERE a IS NOT NULL GROUP BY 1 HAVING bool_or((j->>'$."Major Genre"') = 'Horror') AND bool_or((j->>'$."Major Genre"') = 'Western') ORDER BY 1

-- Which six-hour periods had the most quakes?
SELECT strftime(time_bucket(INTERVAL 6 HOUR, epoch_ms(properties.time)), '%Y-%m-%d %H:%M') AS bucket, count(*) AS n FROM earthquakes GROUP BY ALL ORDER BY n DESC, bucket LIMIT 5
-- reference: SELECT strftime(epoch_ms((j->>'$.properties.time')::BIGINT // 21600000 * 21600000), '%Y-%m-%d %H:%M'), count(*) FROM earthquakes GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 5

-- Where were the first and the latest event of each type?
SELECT properties.type, arg_min(properties.place, properties.time), arg_max(properties.place, properties.time) FROM earthquakes GROUP BY ALL ORDER BY 1
-- reference: SELECT (j->>'$.properties.type'), arg_min((j->>'$.properties.place'), epoch_ms((j->>'$.properties.time')::BIGINT)), arg_max((j->>'$.properties.place'), epoch_ms((j->>'$.properties.time')::BIGINT)) FROM earthquakes GROUP BY 1 ORDER BY 1

-- What is the upper quartile of depth for each whole magnitude?
SELECT floor(properties.mag)::INT AS m, round(quantile_cont(list_last(geometry.coordinates), 0.75), 4) FROM earthquakes GROUP BY m ORDER BY m
-- reference: SELECT floor((j->>'$.properties.mag')::DOUBLE)::INT, round(quantile_cont((j->>'$.geometry.coordinates[2]')::DOUBLE, 0.75), 4) FROM earthquakes GROUP BY 1 ORDER BY 1

-- What is the three-day moving average of quakes?
WITH daily AS (SELECT epoch_ms(properties.time)::DATE AS day, count(*) AS n FROM earthquakes GROUP BY ALL) SELECT day, round(avg(n) OVER w, 1) FROM daily WINDOW w AS (ORDER BY day RANGE BETWEEN INTERVAL 2 DAYS PRECEDING AND CURRENT ROW) ORDER BY day
-- reference: SELECT a, round(avg(n) OVER (ORDER BY a ROWS 2 PRECEDING), 1) FROM (SELECT epoch_ms((j->>'$.properties.time')::BIGINT)::DATE a, count(*) n FROM earthquakes GROUP BY 1) ORDER BY 1

-- On which local weekdays did Alaska have the most quakes?
SELECT dayname(to_timestamp(properties.time / 1000) AT TIME ZONE 'America/Anchorage') AS weekday, count(*) AS n FROM earthquakes WHERE contains(properties.place, 'Alaska') GROUP BY ALL ORDER BY n DESC, weekday LIMIT 5
-- reference: SELECT dayname(epoch_ms((j->>'$.properties.time')::BIGINT) - INTERVAL 9 HOUR), count(*) FROM earthquakes WHERE (j->>'$.properties.place') LIKE '%Alaska%' GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 5

-- Which quakes did the most people feel?
SELECT printf('M%.2f %s', mag, place), felt, ifnull(alert, 'none') FROM (SELECT properties.* FROM earthquakes) WHERE felt > 0 ORDER BY felt DESC, place LIMIT 5
-- reference: SELECT printf('M%.2f %s', (j->>'$.properties.mag')::DOUBLE, (j->>'$.properties.place')), (j->>'$.properties.felt')::BIGINT, coalesce((j->>'$.properties.alert'), 'none') FROM earthquakes ORDER BY 2 DESC, (j->>'$.properties.place') LIMIT 5

-- In which directions from the nearest town do most quakes lie?
SELECT regexp_extract(properties.place, '\d+km ([NSEW]+) of', 1) AS direction, count(*) AS n FROM earthquakes WHERE direction <> '' GROUP BY direction ORDER BY n DESC, direction LIMIT 5
-- reference: SELECT regexp_extract((j->>'$.properties.place'), '\d+km ([NSEW]+) of', 1) a, count(*) FROM earthquakes WHERE a <> '' GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 5


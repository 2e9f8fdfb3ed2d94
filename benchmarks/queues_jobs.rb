# Jobs for Sidekiq. See queues_apps.go.
require "sidekiq"

def record(event, job)
  File.write(ENV.fetch("LEDGER"), "#{event} #{job}\n", mode: "a")
end

class LedgerJob
  include Sidekiq::Worker

  def perform(job)
    sleep 0.02
    record("ran", job)
  end
end

def produce
  (0..).each do |number|
    job = "job-#{number}-end"
    begin
      LedgerJob.perform_async(job)
      record("acked", job)
    rescue StandardError
      record("raised", job)
    end
    sleep 0.1
  end
end

if $PROGRAM_NAME == __FILE__
  ARGV[0] == "version" ? puts(Sidekiq::VERSION) : produce
end
